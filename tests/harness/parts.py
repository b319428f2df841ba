"""A pytest plugin that selects the tests of `make test` or of one part of `make test-full`.

`@pytest.mark.part("name")` assigns a test to a part. A marker on a function overrides the marker of
its module. A test without the marker belongs to the part `test`, which `make test` runs.
"""

import pytest

DEFAULT_PART = "test"


def part_of(item):
    marker = item.get_closest_marker("part")
    return marker.args[0] if marker else DEFAULT_PART


def keep(config, items, is_wanted):
    """Deselects the collected tests for which `is_wanted` returns false."""
    config.hook.pytest_deselected(items=[item for item in items if not is_wanted(item)])
    items[:] = filter(is_wanted, items)


def pytest_addoption(parser):
    parser.addoption("--part", help="run only the tests of this part (see docs/testing.md)")
    parser.addoption("--list-parts", action="store_true", help="print the part of each selected test")


def pytest_configure(config):
    config.addinivalue_line("markers", "part(name): the part of `make test-full`, or `test`")


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(config, items):
    if part := config.getoption("part"):
        keep(config, items, lambda item: part_of(item) == part)


def pytest_report_collectionfinish(config, items):
    return [f"part {part_of(item)} has {item.nodeid}" for item in items if config.getoption("list_parts")]
