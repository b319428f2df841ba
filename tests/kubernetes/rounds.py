"""Brings up kind, runs the tests on it in rounds, and takes it away again; `scripts/kind` calls it, and arguments go to pytest.

Most tests keep to a namespace and mostly wait, so they run side by side. Those that others would feel, or that would feel others, take turns."""

import os
import subprocess
import sys
import tempfile
from contextlib import closing
from pathlib import Path

import pytest
from kube.kind import CACHE, HERE, Kind
from kube.operator import NAMESPACE, images

#: Leaves the cluster up, and takes one over that is up: for who writes tests.
KEEP = os.environ.get("RINGKV_KIND_KEEP") == "1"
IMAGES = os.environ.get("RINGKV_IMAGES") or str(Path(os.environ.get("CARGO_TARGET_DIR") or CACHE / "target") / "images")
#: In their order, with the options of each. With four at a time two cores are too few for kube-proxy to keep up.
#: What is `long` is in none: it brings a control plane of its own (`scripts/thousand`).
ROUNDS = {"alone": (), "together": ("-n", "2", "--dist", "worksteal")}


def round_of(test):
    return next((name for name in ("long", "alone") if test.get_closest_marker(name)), "together")


def bring_up(kind):
    archives = images(IMAGES)
    for archive in archives:
        assert os.path.exists(archive), f"{archive} is missing: scripts/images --next, after scripts/next"
    if kind.exists() and not KEEP:
        kind.delete()
    if kind.exists():
        kind.attach()
    else:
        kind.create()
    for archive in archives:
        kind.load(archive)
    # Operators of the run before are of older images.
    kind.kubectl("delete", "pods", "-n", NAMESPACE, "--all", "--ignore-not-found", check=False)


def run_rounds(arguments):
    """The exit status: a round may be empty, but not all of them."""
    command = (sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider", HERE)
    statuses = [subprocess.run([*command, f"--round={name}", *options, *arguments]).returncode for name, options in ROUNDS.items()]
    empty = pytest.ExitCode.NO_TESTS_COLLECTED
    return max((abs(status) for status in statuses if status != empty), default=empty)


def main():
    missing = Kind.missing()
    assert not missing, missing
    with tempfile.TemporaryDirectory() as folder, closing(Kind(folder)) as kind:
        try:
            bring_up(kind)
            return run_rounds(sys.argv[1:])
        finally:
            if not KEEP:
                kind.delete()


if __name__ == "__main__":
    sys.exit(main())
