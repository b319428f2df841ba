"""Runs clients/rust: the AWS SDK for Rust, with typed errors, waiters and paginators."""

import pytest

from harness import suites

pytestmark = pytest.mark.part("sdks")


def test_rust_sdk(dev, subtests, log_result):
    outcome = suites.rust(dev(*suites.AUTH_ARGUMENTS).url)
    log_result(f"{len(outcome.passed)} tests in Rust passed")
    for name, text in outcome.failed.items():
        with subtests.test(name):
            raise AssertionError(text)


def test_parses_rust_failures_by_name():
    output = """\

running 3 tests
test items::one ... ok
test items::two ... FAILED
test reads::three ... FAILED

failures:

---- items::two stdout ----

thread 'items::two' panicked at tests/items.rs:7:5:
got 1

---- reads::three stdout ----
no such table

failures:
    items::two
    reads::three

test result: FAILED. 1 passed; 2 failed; 0 ignored; 0 measured; 0 filtered out; finished in 0.01s
"""
    outcome = suites.parse_rust_output(output)
    assert outcome.passed == ["items::one"]
    assert outcome.failed == {"items::two": "thread 'items::two' panicked at tests/items.rs:7:5:\ngot 1", "reads::three": "no such table"}
