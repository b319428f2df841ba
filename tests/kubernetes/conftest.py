"""Fixtures of the Kubernetes tests: a shared cluster and operator, and a namespace per test.

The cluster is a kind cluster unless `scripts/kind` was given an existing one. When a test fails,
its diagnostics are saved in a directory under `FAILURES`.
"""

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
from kube.existing import ExistingCluster
from kube.kind import CACHE, HERE, Kind, run
from kube.operator import Operator
from run_on_kind import EXISTING_KUBECONFIG, PHASES, STANDALONE, phase_of

FAILURES = Path(os.environ.get("RINGKV_KIND_FAILURES") or CACHE / "kubernetes-failures")
NUMBERS = itertools.count(1)
#: The tests that cannot run on an existing cluster.
DESELECTED = []
#: Whether other pytest processes use the same cluster.
PARALLEL = "PYTEST_XDIST_WORKER" in os.environ


def pytest_addoption(parser):
    phases = [STANDALONE, *PHASES]
    parser.addoption("--phase", action="append", choices=phases, help="run only this phase (see run_on_kind.py)")


def pytest_collection_modifyitems(config, items):
    if phases := config.getoption("phase"):
        keep(config, items, lambda item: phase_of(item) in phases)
    if EXISTING_KUBECONFIG:
        DESELECTED.extend(item for item in items if item.get_closest_marker("kind"))
        keep(config, items, lambda item: item not in DESELECTED)


@pytest.fixture(scope="session")
def api_server(request, tmp_path_factory):
    """An API server that serves the CRDs, for tests that need no pods and no operator."""
    with ExitStack() as stack:
        if EXISTING_KUBECONFIG:
            server = request.getfixturevalue("kind")
        else:
            server = stack.enter_context(closing(ControlPlane(tmp_path_factory.mktemp("api-server"))))
            server.start()
        server.install_crds()
        yield server


@pytest.fixture(scope="session")
def kind(tmp_path_factory):
    yield from existing_cluster(tmp_path_factory.mktemp("existing")) if EXISTING_KUBECONFIG else kind_cluster(tmp_path_factory.mktemp("kind"))


def existing_cluster(folder):
    cluster = ExistingCluster(EXISTING_KUBECONFIG, os.environ.get("RINGKV_REGISTRY"), folder)
    missing = cluster.missing()
    assert not missing, missing
    try:
        yield cluster
    finally:
        cluster.close()


def kind_cluster(folder):
    """Attaches to the kind cluster that `run_on_kind.py` has created."""
    missing = Kind.missing()
    assert not missing, missing
    with closing(Kind(folder)) as kind:
        kind.attach()
        if PARALLEL:
            kind.ready_seconds *= 2
        yield kind


@pytest.fixture(scope="session")
def once(tmp_path_factory):
    """Returns `once(name, action)`, which runs an action once per phase across all processes."""
    folder = tmp_path_factory.getbasetemp().parent if PARALLEL else tmp_path_factory.getbasetemp()

    def once(name, action):
        with open(folder / f"{name}.lock", "w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            marker = folder / f"{name}.done"
            if not marker.exists():
                action()
                marker.touch()

    return once


@pytest.fixture(scope="session")
def bare_operator(kind):
    """The operator, not yet installed."""
    operator = Operator(kind)
    yield operator
    if EXISTING_KUBECONFIG:
        operator.uninstall()


@pytest.fixture
def operator(bare_operator, once):
    """The operator, installed by Helm with default values.

    In the serial phase it is reinstalled for each test, because the previous one may have changed
    it.
    """
    if PARALLEL:
        once("operator", bare_operator.install)
    else:
        bare_operator.install()
    bare_operator.wait_up()
    return bare_operator


@pytest.fixture
def loop(kind, once):
    """Installs a StorageClass with size-limited, expandable volumes, and returns its name."""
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
    # Delete the clusters first, so that the tables' finalizers have nothing to wait for.
    kind.kubectl("delete", "kvcluster", "--all", "-n", name, check=False)
    kind.kubectl("delete", "kvtable,kvbackupschedule,kvbackup,kvrestore", "--all", "-n", name, "--wait=false", check=False)
    kind.kubectl("delete", "namespace", name, "--wait=false", check=False)


@pytest.fixture
def cluster(kind, namespace):
    """Returns a factory of KvClusters that are not yet applied, as in `cluster(nodes=3)`."""
    return lambda **options: KvCluster(kind, namespace, **options)


@pytest.fixture
def log_result(request):
    """Records a measurement for the summary at the end of the run."""
    return lambda text: request.node.user_properties.append(("result", text))


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item, call):
    report = yield
    if report.failed and call.when in ("setup", "call") and "kind" in item.funcargs:
        folder = FAILURES / item.name
        try:
            save_diagnostics(item.funcargs["kind"], getattr(item, "namespace", None), folder)
            if far_namespace := item.funcargs.get("far_namespace"):
                save_diagnostics(item.funcargs["kind"], far_namespace, folder / "far")
        except (AssertionError, OSError, ValueError, subprocess.SubprocessError) as error:
            # This error must not hide the test's own failure.
            report.sections.append(("cannot save diagnostics", str(error)))
        else:
            report.sections.append(("diagnostics", str(folder)))
    return report


def save_diagnostics(kind, namespace, folder):
    """Saves events, statuses and logs in `folder`."""
    shutil.rmtree(folder, ignore_errors=True)
    folder.mkdir(parents=True)
    files = {"operator-" + name: text for name, text in Operator(kind).logs().items()}
    files["operators"] = kind.kubectl("get", "pods,lease", "-n", "ringkv-system", "-o", "wide", check=False)
    files["nodes"] = kind.kubectl("get", "nodes", "-o", "wide", check=False)
    if namespace:
        files["objects"] = kind.kubectl("get", "kvcluster,sts,pods,pvc,pdb,svc", "-n", namespace, "-o", "wide", check=False)
        files["kvtables"] = kind.kubectl("get", "kvtable", "-n", namespace, "-o", "yaml", check=False)
        files["backups"] = kind.kubectl("get", "kvbackupschedule,kvbackup,kvrestore", "-n", namespace, "-o", "yaml", check=False)
        files["kvcaches"] = kind.kubectl("get", "kvcache", "-n", namespace, "-o", "yaml", check=False)
        files["kvpipelines"] = kind.kubectl("get", "kvpipeline", "-n", namespace, "-o", "yaml", check=False)
        files["kvclusters"] = kind.kubectl("get", "kvcluster", "-n", namespace, "-o", "yaml", check=False)
        files["pods"] = kind.kubectl("describe", "pods", "-n", namespace, check=False)
        files["events"] = kind.kubectl("get", "events", "-n", namespace, "--sort-by=.lastTimestamp", check=False)
        for pod in json.loads(kind.kubectl("get", "pods", "-n", namespace, "-o", "json", check=False) or '{"items": []}')["items"]:
            name = pod["metadata"]["name"]
            files[name] = kind.kubectl("logs", "-n", namespace, name, "--tail=2000", check=False)
            files[name + "-before"] = kind.kubectl("logs", "-n", namespace, name, "--previous", "--tail=2000", check=False)
    for name, text in files.items():
        if text.strip():
            (folder / f"{name}.txt").write_text(text)


def pytest_terminal_summary(terminalreporter):
    if EXISTING_KUBECONFIG:
        terminalreporter.line(f"on the cluster of {EXISTING_KUBECONFIG}; {len(DESELECTED)} tests were left out, which need kind itself")
    reports = [r for kind in ("passed", "failed") for r in terminalreporter.stats.get(kind, [])]
    results = [(r.nodeid, text) for r in reports if r.when == "call" for name, text in r.user_properties if name == "result"]
    if results:
        terminalreporter.section("measurements")
    for test, text in results:
        terminalreporter.line(f"{test.rpartition('::')[2]}: {text}")
