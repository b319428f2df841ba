"""The AWS SDK for Java v2 with the Enhanced Client, its extensions, waiters and paginators: the tests of clients/java."""

import pytest

from harness import suites

pytestmark = pytest.mark.part("sdks")


def test_the_java_sdk_works(dev, tmp_path, subtests, say):
    outcome = suites.java(dev(*suites.GUARDED).url, tmp_path)
    say(f"{len(outcome.passed)} tests in Java passed")
    for name, text in outcome.failed.items():
        with subtests.test(name):
            raise AssertionError(text)
