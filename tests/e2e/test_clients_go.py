"""The AWS SDK for Go v2 with its expression and attributevalue packages, waiters and paginators: the tests of clients/go."""

import pytest

from harness import suites

pytestmark = pytest.mark.part("sdks")


def test_the_go_sdk_works(dev, subtests, say):
    outcome = suites.go(dev(*suites.GUARDED).url)
    say(f"{len(outcome.passed)} tests in Go passed")
    for name, text in outcome.failed.items():
        with subtests.test(name):
            raise AssertionError(text)


def test_failures_in_go_are_told_by_name():
    said = """\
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
    outcome = suites.of_go(said)
    assert outcome.passed == ["TestWhole", "TestParts/another"]
    assert outcome.failed == {"TestParts/one_part": "    a_test.go:7: got 1"}
    outcome = suites.of_go("=== RUN   TestA\n--- PASS: TestA (0.00s)\n=== RUN   TestB\npanic: nil map\n\ngoroutine 1\n")
    assert list(outcome.failed) == ["TestB"] and "panic: nil map" in outcome.failed["TestB"]
