"""Finds and runs the programs under test. They are in RINGKV_BIN, which scripts/e2e sets."""

import json
import os
import subprocess
from pathlib import Path

REPOSITORY = Path(__file__).resolve().parents[2]


def binary(name):
    folder = os.environ.get("RINGKV_BIN")
    assert folder, "RINGKV_BIN is not set: run scripts/e2e"
    path = Path(folder) / name
    assert path.is_file(), f"{path} is missing: run make build"
    return str(path)


def clean_environment(**extra):
    """Returns the environment without the variables that configure ringkv or AWS clients."""
    kept = {k: v for k, v in os.environ.items() if not k.startswith(("AWS_", "RINGKV_", "RUST_LOG"))}
    return kept | extra


def run(*arguments, seconds=60, **options):
    """Runs a program to completion and returns (exit status, stdout, stderr)."""
    options.setdefault("env", clean_environment())
    result = subprocess.run([str(a) for a in arguments], capture_output=True, text=True, timeout=seconds, check=False, **options)
    return result.returncode, result.stdout, result.stderr


def system(*arguments, **options):
    """Runs a system tool, asserts that it succeeds, and returns its stdout."""
    status, out, err = run(*arguments, **options)
    assert status == 0, f"{' '.join(map(str, arguments))} exited with {status}: {err or out}"
    return out


def log_messages(output):
    """Returns the lines of a program's output, with each JSON line replaced by its message."""
    return [json.loads(line)["message"] if line.startswith("{") else line for line in output.splitlines()]
