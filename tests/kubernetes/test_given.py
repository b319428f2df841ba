"""Where tests run: all of them on kind, and on another cluster those that need no more than any has. No cluster needed."""

import ast
import os
import subprocess
import sys

from kube.kind import HERE, ROOT

#: What only kind has: workers to kill, volumes to fill, and a way to every pod, also while a Service's pods change.
OF_KIND = ("docker", "loaded(", "Load(", "podIP", "Volume(")


def run(*command, **env):
    clean = {name: value for name, value in os.environ.items() if name not in ("KUBECONFIG", "RINGKV_CLUSTER", "RINGKV_KUBECONFIG", "RINGKV_REGISTRY")}
    return subprocess.run(command, capture_output=True, text=True, env=clean | env, timeout=120)


def collected(**env):
    """The tests that would run."""
    done = run(sys.executable, "-m", "pytest", "--collect-only", "-q", "-p", "no:cacheprovider", HERE, **env)
    assert done.returncode == 0, done.stdout + done.stderr
    return {line.split("[")[0] for line in done.stdout.splitlines() if "::test_" in line}, done.stdout


def source(test):
    """The text of a test's function."""
    file, name = test.split("::")
    functions = (one for one in ast.parse((HERE / file.rpartition("/")[2]).read_text()).body if isinstance(one, ast.FunctionDef))
    return next(ast.unparse(one) for one in functions if one.name == name)


def test_all_run_on_kind_and_elsewhere_what_suits():
    everywhere, said = collected()
    assert "deselected" not in said and "left out" not in said, said
    elsewhere, said = collected(RINGKV_KUBECONFIG="/nowhere")
    assert f"on the cluster of /nowhere; {len(everywhere - elsewhere)} tests were left out" in said, said
    for test in everywhere:
        needs = [what for what in OF_KIND if what in source(test)]
        assert not (test in elsewhere and needs), f"{test} needs {needs}: mark it `kind`"
    for file in ("test_admission.py", "test_install.py", "test_objects.py", "test_server_suite.py", "test_tables.py"):
        assert any(file in test for test in elsewhere), f"{file} suits any cluster"


def test_another_cluster_takes_images_that_it_can_pull():
    check = (ROOT / "scripts/kind", "check")
    assert run(*check, RINGKV_CLUSTER="packages").returncode == 0
    refused = run(*check, KUBECONFIG="/nowhere")
    assert refused.returncode == 64 and "RINGKV_REGISTRY" in refused.stderr, refused.stderr
    assert run(*check, KUBECONFIG="/nowhere", RINGKV_REGISTRY="registry.example.com/me").returncode == 0
