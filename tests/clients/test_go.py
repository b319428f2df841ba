"""Runs clients/go: the AWS SDK for Go v2, with expressions, marshalling, waiters and paginators."""

import pytest

from harness import suites

pytestmark = pytest.mark.part("sdks")


def test_go_sdk(dev, subtests, log_result):
    outcome = suites.go(dev(*suites.AUTH_ARGUMENTS).url)
    log_result(f"{len(outcome.passed)} tests in Go passed")
    for name, text in outcome.failed.items():
        with subtests.test(name):
            raise AssertionError(text)


def test_parses_go_failures_by_name():
    output = """\
=== RUN   TestWhole
--- PASS: TestWhole (0.00s)
=== RUN   TestParts
=== RUN   TestParts/one_part
    a_test.go:7: got 1
=== RUN   TestParts/another
--- FAIL: TestParts (0.01s)
    --- FAIL: TestParts/one_part (0.00s)
    --- PASS: TestParts/another (0.01s)
FAIL
"""
    outcome = suites.parse_go_output(output)
    assert outcome.passed == ["TestWhole", "TestParts/another"]
    assert outcome.failed == {"TestParts/one_part": "    a_test.go:7: got 1"}
    outcome = suites.parse_go_output("=== RUN   TestA\n--- PASS: TestA (0.00s)\n=== RUN   TestB\npanic: nil map\n\ngoroutine 1\n")
    assert list(outcome.failed) == ["TestB"] and "panic: nil map" in outcome.failed["TestB"]
