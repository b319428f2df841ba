"""Runs clients/java: the AWS SDK for Java v2.

The tests cover the Enhanced Client and its extensions, waiters and paginators.
"""

import pytest

from harness import suites

pytestmark = pytest.mark.part("sdks")


def test_java_sdk(dev, tmp_path, subtests, log_result):
    outcome = suites.java(dev(*suites.AUTH_ARGUMENTS).url, tmp_path)
    log_result(f"{len(outcome.passed)} tests in Java passed")
    for name, text in outcome.failed.items():
        with subtests.test(name):
            raise AssertionError(text)
