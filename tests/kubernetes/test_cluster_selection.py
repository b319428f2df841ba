"""Test selection: kind runs all tests, and an existing cluster runs the portable ones.

These tests need no cluster.
"""

import ast
import os
import subprocess
import sys

from kube.kind import HERE, ROOT

#: Source text that shows that a test needs kind: to kill Kubernetes nodes, to fill volumes, or to
#: reach pods directly, including while a Service's endpoints change.
NEEDS_KIND = ("docker", "loaded(", "Load(", "podIP", "Volume(")


def run(*command, **env):
    clean = {name: value for name, value in os.environ.items() if name not in ("KUBECONFIG", "RINGKV_CLUSTER", "RINGKV_KUBECONFIG", "RINGKV_REGISTRY")}
    return subprocess.run(command, capture_output=True, text=True, env=clean | env, timeout=120)


def collected(**env):
    """Returns the IDs of the tests that would run, and pytest's output."""
    result = run(sys.executable, "-m", "pytest", "--collect-only", "-q", "-p", "no:cacheprovider", HERE, **env)
    assert result.returncode == 0, result.stdout + result.stderr
    return {line.split("[")[0] for line in result.stdout.splitlines() if "::test_" in line}, result.stdout


def source(test):
    """Returns the source code of a test function."""
    file, name = test.split("::")
    functions = (one for one in ast.parse((HERE / file.rpartition("/")[2]).read_text()).body if isinstance(one, ast.FunctionDef))
    return next(ast.unparse(one) for one in functions if one.name == name)


def test_existing_cluster_skips_only_kind_tests():
    everywhere, all_output = collected()
    assert "deselected" not in all_output and "left out" not in all_output, all_output
    elsewhere, output = collected(RINGKV_KUBECONFIG="/nowhere")
    left_out = all_output.count("::test_") - output.count("::test_")
    assert left_out and f"on the cluster of /nowhere; {left_out} tests were left out" in output, output
    for test in everywhere:
        needs = [pattern for pattern in NEEDS_KIND if pattern in source(test)]
        assert not (test in elsewhere and needs), f"{test} needs {needs}: mark it `kind`"
    for file in ("test_admission.py", "test_install.py", "test_objects.py", "test_api_server_model.py", "test_tables.py"):
        assert any(file in test for test in elsewhere), f"{file} should run on any cluster"


def test_existing_cluster_requires_a_registry():
    check = (ROOT / "scripts/kind", "check")
    assert run(*check, RINGKV_CLUSTER="packages").returncode == 0
    rejected = run(*check, KUBECONFIG="/nowhere")
    assert rejected.returncode == 64 and "RINGKV_REGISTRY" in rejected.stderr, rejected.stderr
    assert run(*check, KUBECONFIG="/nowhere", RINGKV_REGISTRY="registry.example.com/me").returncode == 0
