"""Creates the kind cluster, runs pytest on it in two phases, and deletes the cluster.

`scripts/kind` calls this script, and the arguments go to pytest. Most tests stay in one namespace
and mostly wait, so they run in parallel. Tests marked `serial` run one at a time before them.
"""

import os
import subprocess
import sys
import tempfile
from contextlib import closing
from pathlib import Path

import pytest
from kube.kind import HERE, Kind
from kube.operator import NAMESPACE

#: Keeps the cluster after the run and reuses a running one, which helps when writing tests.
KEEP = os.environ.get("RINGKV_KIND_KEEP") == "1"
#: The phases in order, with their pytest options. With four tests at a time on two cores,
#: kube-proxy cannot keep up.
PHASES = {"serial": (), "parallel": ("-n", "2", "--dist", "worksteal")}
#: The phase of the tests that need no cluster. `scripts/api-server` runs it.
STANDALONE = "standalone"
#: The kubeconfig of an existing cluster. KUBECONFIG is not used, because it may name any cluster.
EXISTING_KUBECONFIG = os.environ.get("RINGKV_KUBECONFIG")


def phase_of(test):
    fixtures = test.fixturenames
    if "kind" in fixtures or ("api_server" in fixtures and EXISTING_KUBECONFIG):
        return "serial" if test.get_closest_marker("serial") else "parallel"
    return STANDALONE


def bring_up(kind):
    archives = sorted(Path(os.environ["RINGKV_IMAGES"]).glob("*.tar"))
    assert archives, "the images are missing; start the tests with scripts/kind"
    if kind.exists() and not KEEP:
        kind.delete()
    if kind.exists():
        kind.attach()
    else:
        kind.create()
    for archive in archives:
        kind.load(archive)
    # Operator pods from the previous run use older images.
    kind.kubectl("delete", "pods", "-n", NAMESPACE, "--all", "--ignore-not-found", check=False)


def run_phases(arguments):
    """The exit status: a phase may be empty, but not all of them."""
    command = (sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider", HERE)
    statuses = [subprocess.run([*command, f"--phase={name}", *options, *arguments]).returncode for name, options in PHASES.items()]
    empty = pytest.ExitCode.NO_TESTS_COLLECTED
    return max((abs(status) for status in statuses if status != empty), default=empty)


def main():
    missing = Kind.missing()
    assert not missing, missing
    with tempfile.TemporaryDirectory() as folder, closing(Kind(folder)) as kind:
        try:
            bring_up(kind)
            return run_phases(sys.argv[1:])
        finally:
            if not KEEP:
                kind.delete()


if __name__ == "__main__":
    sys.exit(main())
