"""Runs clients/javascript: the AWS SDK for JavaScript v3, its document client and object mappers.

Each test file gets its own ringkv node. A failure lists the failed tests and their errors.
"""

import json
import os
import shutil
from pathlib import Path

import pytest

from harness.binaries import REPOSITORY, clean_environment, run, system
from harness.suites import AUTH_ARGUMENTS, KEY

pytestmark = pytest.mark.part("sdks")

FOLDER = Path(__file__).parent / "javascript"


@pytest.fixture(scope="module")
def modules():
    """Returns the node_modules directory, which is installed on first use."""
    return system(REPOSITORY / "scripts" / "setup", "javascript", seconds=600, env=dict(os.environ)).splitlines()[-1]


@pytest.mark.parametrize("file", sorted(path.name for path in FOLDER.glob("*.test.js")))
def test_javascript(dev, modules, log_result, file):
    node = dev("--ttl-interval", "1", *AUTH_ARGUMENTS)
    program = shutil.which("node")
    assert program, "Node.js is missing: run scripts/setup javascript"
    environment = clean_environment(RINGKV_URL=node.url, NODE_PATH=modules, **KEY)
    status, out, err = run(program, "--test", "--test-reporter", FOLDER / "reporter.js", FOLDER / file, seconds=120, env=environment)
    tests = [json.loads(line) for line in out.splitlines() if line.startswith("{")]
    failed = [f"{test['name']}: {test['error']}" for test in tests if not test["passed"]]
    assert not failed, f"{len(failed)} of {len(tests)} failed in {file}:\n" + "\n\n".join(failed)
    assert status == 0 and tests, f"{file} exited with {status}: {err or out}"
    log_result(f"{len(tests)} tests")
