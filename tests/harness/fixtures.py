"""A pytest plugin with the fixtures of the conformance, client and end-to-end tests.

Everything that a test starts is stopped when the test ends. The report of a failed test includes
the end of each process's log.
"""

import os
import random

import pytest

from .cluster import Cluster
from .dev import Dev
from .process import STARTED


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item, call):
    report = yield
    if report.failed and call.when in ("setup", "call"):
        for resource in list(STARTED):
            for name, text in resource.logs().items():
                if text:
                    report.sections.append((f"log of {name}", text))
    return report


@pytest.fixture(autouse=True)
def close_started_resources(tmp_path):
    """Closes what the test started. Older resources belong to fixtures of a wider scope.

    A cluster finds its added nodes and its proxies in `tmp_path`, so that must be deleted later.
    """
    before = list(STARTED)
    yield
    for resource in reversed([resource for resource in STARTED if resource not in before]):
        resource.close()


@pytest.fixture
def cluster(tmp_path):
    """Returns a factory of clusters that are not yet started, as in `cluster(nodes=3)`."""
    return lambda **options: Cluster(tmp_path, **options)


@pytest.fixture
def dev(tmp_path):
    """Returns a function that starts `kv-node dev` with extra arguments and waits for it."""
    return lambda *arguments, **options: Dev(tmp_path, *arguments, **options)


@pytest.fixture
def seed():
    """The seed of the test's random choices. E2E_SEED repeats the choices, but not their timing."""
    return int(os.environ.get("E2E_SEED") or random.randrange(1_000_000))


@pytest.fixture
def root():
    """Requires root, for tests that mount file systems, create namespaces or switch users."""
    assert os.geteuid() == 0, "this test mounts file systems or creates network namespaces: run the tests as root"


@pytest.fixture
def log_result(request):
    """Records a measurement for the summary at the end of the run, also under pytest-xdist."""
    return lambda text: request.node.user_properties.append(("result", text))


def pytest_terminal_summary(terminalreporter):
    reports = [r for kind in ("passed", "failed") for r in terminalreporter.stats.get(kind, [])]
    results = [(r.nodeid, text) for r in reports if r.when == "call" for name, text in r.user_properties if name == "result"]
    if results:
        terminalreporter.section("measurements")
    for test, text in results:
        terminalreporter.line(f"{test.rpartition('::')[2]}: {text}")
