"""The AWS SDK for JavaScript v3, its document client and mappers for TypeScript: the tests in `clients/javascript`, on Node.js.

Each file has a node of its own; a failure says which of its tests failed, and how.
"""

import json
import os
import shutil
from pathlib import Path

import pytest

from harness.binaries import REPOSITORY, clean_environment, run, system
from harness.suites import GUARDED, KEY

pytestmark = pytest.mark.part("sdks")

FOLDER = Path(__file__).parent / "clients" / "javascript"


@pytest.fixture(scope="module")
def modules():
    """Where the clients are; installed the first time."""
    return system(REPOSITORY / "scripts" / "setup", "javascript", seconds=600, env=dict(os.environ)).splitlines()[-1]


@pytest.mark.parametrize("file", sorted(path.name for path in FOLDER.glob("*.test.js")))
def test_javascript(dev, modules, say, file):
    node = dev("--ttl-interval", "1", *GUARDED)
    program = shutil.which("node")
    assert program, "Node.js is missing: run scripts/setup javascript"
    environment = clean_environment(RINGKV_URL=node.url, NODE_PATH=modules, **KEY)
    status, out, err = run(program, "--test", "--test-reporter", FOLDER / "reporter.js", FOLDER / file, seconds=120, env=environment)
    tests = [json.loads(line) for line in out.splitlines() if line.startswith("{")]
    failed = [f"{test['name']}: {test['error']}" for test in tests if not test["passed"]]
    assert not failed, f"{len(failed)} of {len(tests)} failed in {file}:\n" + "\n\n".join(failed)
    assert status == 0 and tests, f"{file} ended with {status}: {err or out}"
    say(f"{len(tests)} tests")
