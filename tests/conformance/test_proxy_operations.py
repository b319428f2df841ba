"""Runs the tests of all operations, of errors and of limits through a caching proxy."""

# ruff: noqa: F401 - pytest collects the imported tests and fixtures
import pytest
from test_compression import (
    call,
    test_compresses_requests_and_responses,
    test_rejects_body_that_decompresses_beyond_limit,
    test_rejects_invalid_compressed_body,
)
from test_constraints import test_constraint_violations_use_dynamodb_messages
from test_limits import (
    server,
    test_a_page_ends_with_the_item_that_reaches_1_mib,
    test_batch_get_stops_at_16_mib,
    test_limits_are_enforced_with_expected_messages,
)
from test_operations import test_supported_operations_work, test_unsupported_operations_respond_as_documented

from harness.cache import Proxied

pytestmark = pytest.mark.part("cache")


@pytest.fixture
def dev(tmp_path):
    return lambda: Proxied(tmp_path)
