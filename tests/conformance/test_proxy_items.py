"""Runs the tests of `test_tables_and_items.py` through a proxy that caches every table."""

import pytest
from test_tables_and_items import *  # noqa: F403 - pytest collects the imported tests

from harness.cache import Proxied


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    proxy = Proxied(tmp_path_factory.mktemp("proxy"))
    yield proxy
    proxy.kill()
