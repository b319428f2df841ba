"""One cluster for all tests, the operator in it, and a namespace a test. What is there when a test fails lands in one folder.

The cluster is kind's, unless `scripts/kind` was given another."""

import fcntl
import itertools
import json
import os
import shutil
import subprocess
from contextlib import ExitStack, closing
from pathlib import Path

import pytest
from harness.parts import keep
from kube.cluster import KvCluster
from kube.control_plane import ControlPlane
from kube.given import Given
from kube.kind import CACHE, HERE, Kind, run
from kube.operator import Operator
from rounds import GIVEN, ROUNDS, STANDALONE, round_of

FAILURES = Path(os.environ.get("RINGKV_KIND_FAILURES") or CACHE / "kubernetes-failures")
NUMBERS = itertools.count(1)
#: Tests that are not run there.
LEFT_OUT = []
#: Other processes run tests on the same cluster.
TOGETHER = "PYTEST_XDIST_WORKER" in os.environ


def pytest_addoption(parser):
    rounds = [STANDALONE, *ROUNDS]
    parser.addoption("--round", action="append", choices=rounds, help="run only this round (see rounds.py)")


def pytest_collection_modifyitems(config, items):
    if rounds := config.getoption("round"):
        keep(config, items, lambda item: round_of(item) in rounds)
    if GIVEN:
        LEFT_OUT.extend(item for item in items if item.get_closest_marker("kind"))
        keep(config, items, lambda item: item not in LEFT_OUT)


@pytest.fixture(scope="session")
def api_server(request, tmp_path_factory):
    """An API server that serves the CRDs, for tests that need no pods and no operator."""
    with ExitStack() as stack:
        if GIVEN:
            server = request.getfixturevalue("kind")
        else:
            server = stack.enter_context(closing(ControlPlane(tmp_path_factory.mktemp("api-server"))))
            server.start()
        server.install_definitions()
        yield server


@pytest.fixture(scope="session")
def kind(tmp_path_factory):
    yield from given(tmp_path_factory.mktemp("given")) if GIVEN else our_own(tmp_path_factory.mktemp("kind"))


def given(folder):
    cluster = Given(GIVEN, os.environ.get("RINGKV_REGISTRY"), folder)
    missing = cluster.missing()
    assert not missing, missing
    try:
        yield cluster
    finally:
        cluster.close()


def our_own(folder):
    """The one that `rounds.py` has brought up."""
    missing = Kind.missing()
    assert not missing, missing
    with closing(Kind(folder)) as kind:
        kind.attach()
        if TOGETHER:
            kind.ready_seconds *= 2
        yield kind


@pytest.fixture(scope="session")
def once(tmp_path_factory):
    """Does something for all tests of a round, in whichever process wants it first: once(name, do)."""
    folder = tmp_path_factory.getbasetemp().parent if TOGETHER else tmp_path_factory.getbasetemp()

    def once(name, do):
        with open(folder / f"{name}.lock", "w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            done = folder / f"{name}.done"
            if not done.exists():
                do()
                done.touch()

    return once


@pytest.fixture(scope="session")
def bare_operator(kind):
    """Not installed yet."""
    operator = Operator(kind)
    yield operator
    if GIVEN:
        operator.uninstall()


@pytest.fixture
def operator(bare_operator, once):
    """Installed by Helm, as it comes: anew where the test before may have changed it."""
    if TOGETHER:
        once("operator", bare_operator.install)
    else:
        bare_operator.install()
    bare_operator.wait_up()
    return bare_operator


@pytest.fixture
def loop(kind, once):
    """A StorageClass whose volumes have a real size, and can grow."""
    once("loop", lambda: run(HERE / "kind/csi-loop/install", kind.name, kind.kubeconfig, seconds=300))
    return "loop"


@pytest.fixture
def namespace(request):
    """A new namespace in the test's `api_server` or, by default, in `kind`."""
    kind = request.getfixturevalue("api_server" if "api_server" in request.fixturenames else "kind")
    name = f"test-{os.getpid()}-{next(NUMBERS)}"
    kind.kubectl("create", "namespace", name)
    request.node.namespace = name
    yield name
    # Tables of clusters that are gone wait for nobody.
    kind.kubectl("delete", "kvcluster", "--all", "-n", name, check=False)
    kind.kubectl("delete", "kvtable", "--all", "-n", name, "--wait=false", check=False)
    kind.kubectl("delete", "namespace", name, "--wait=false", check=False)


@pytest.fixture
def cluster(kind, namespace):
    """Makes clusters: cluster(nodes=3, …); not applied yet."""
    return lambda **options: KvCluster(kind, namespace, **options)


@pytest.fixture
def say(request):
    """Notes a figure that belongs to the result; all of them are printed at the end."""
    return lambda text: request.node.user_properties.append(("said", text))


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item, call):
    report = yield
    if report.failed and call.when in ("setup", "call") and "kind" in item.funcargs:
        folder = FAILURES / item.name
        try:
            collect(item.funcargs["kind"], getattr(item, "namespace", None), folder)
        except (AssertionError, OSError, ValueError, subprocess.SubprocessError) as error:
            # What failed first must not be hidden by it.
            report.sections.append(("what was there is not known", str(error)))
        else:
            report.sections.append(("what was there", str(folder)))
    return report


def collect(kind, namespace, folder):
    """Events, statuses and logs."""
    shutil.rmtree(folder, ignore_errors=True)
    folder.mkdir(parents=True)
    told = {"operator-" + name: text for name, text in Operator(kind).logs().items()}
    told["operators"] = kind.kubectl("get", "pods,lease", "-n", "ringkv-system", "-o", "wide", check=False)
    told["nodes"] = kind.kubectl("get", "nodes", "-o", "wide", check=False)
    if namespace:
        told["objects"] = kind.kubectl("get", "kvcluster,sts,pods,pvc,pdb,svc", "-n", namespace, "-o", "wide", check=False)
        told["kvtables"] = kind.kubectl("get", "kvtable", "-n", namespace, "-o", "yaml", check=False)
        told["kvclusters"] = kind.kubectl("get", "kvcluster", "-n", namespace, "-o", "yaml", check=False)
        told["pods"] = kind.kubectl("describe", "pods", "-n", namespace, check=False)
        told["events"] = kind.kubectl("get", "events", "-n", namespace, "--sort-by=.lastTimestamp", check=False)
        for pod in json.loads(kind.kubectl("get", "pods", "-n", namespace, "-o", "json", check=False) or '{"items": []}')["items"]:
            name = pod["metadata"]["name"]
            told[name] = kind.kubectl("logs", "-n", namespace, name, "--tail=2000", check=False)
            told[name + "-before"] = kind.kubectl("logs", "-n", namespace, name, "--previous", "--tail=2000", check=False)
    for name, text in told.items():
        if text.strip():
            (folder / f"{name}.txt").write_text(text)


def pytest_terminal_summary(terminalreporter):
    if GIVEN:
        terminalreporter.line(f"on the cluster of {GIVEN}; {len(LEFT_OUT)} tests were left out, which need kind itself")
    reports = [r for kind in ("passed", "failed") for r in terminalreporter.stats.get(kind, [])]
    said = [(r.nodeid, text) for r in reports if r.when == "call" for name, text in r.user_properties if name == "said"]
    if said:
        terminalreporter.section("figures")
    for test, text in said:
        terminalreporter.line(f"{test.rpartition('::')[2]}: {text}")
