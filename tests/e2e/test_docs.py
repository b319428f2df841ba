"""The documentation's commands work, and its generated pages are up to date.

tests/kubernetes/test_quick_start.py covers the commands that need Kubernetes.
"""

import os
import re
import shutil
import sys
from pathlib import Path

import pytest
from generate_reference import FOLDER, PAGES, generated
from harness.binaries import REPOSITORY, binary
from harness.markdown import blocks
from harness.process import Process
from harness.wait import eventually

TUTORIALS = [
    "README.md",
    "docs/getting-started/laptop.md",
    "docs/getting-started/testing.md",
    "docs/getting-started/regions.md",
    "docs/getting-started/recovery.md",
    "docs/data-modelling.md",
    "docs/vector-search.md",
    "docs/operations/aggregation.md",
    "docs/operations/live-migration.md",
    "docs/operations/lambda.md",
    "docs/operations/service-accounts.md",
    "docs/concepts/leaderless-tables.md",
]
#: The parts of `make test-full` that run the slow pages.
PARTS = {"docs/getting-started/regions.md": "regions", "docs/getting-started/recovery.md": "recovery", "docs/operations/live-migration.md": "migration"}
#: In namespaces of their own, pages can use fixed ports, and no process outlives the shell.
ISOLATED = ("unshare", "--net", "--pid", "--fork", "--kill-child", "--mount-proc")
FINISHED = "the block has finished"


@pytest.fixture
def programs():
    return Path(binary("kv-node")).parent


def normalized(line):
    """Hides what differs between runs: numbers, UUIDs and the width of columns."""
    return " ".join(re.sub(r"[0-9a-f-]{36}|\d+", "0", line).split())


class Terminal:
    """A shell in a copy of the examples, for a user who has already built the programs."""

    def __init__(self, home, programs):
        hidden = shutil.ignore_patterns(".*")
        shutil.copytree(REPOSITORY / "examples", home / "examples", ignore=hidden)
        (home / "common").symlink_to(REPOSITORY / "common")
        quick = home / ".cache/ringkv/target/quick"
        quick.parent.mkdir(parents=True)
        quick.symlink_to(programs)
        os.mkfifo(home / "input")
        self.input = os.open(home / "input", os.O_RDWR)
        # The virtual environment has the AWS CLI, boto3 and pytest.
        env = {"HOME": str(home), "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}"}
        bash = ("bash", "-e", "-o", "pipefail", "input")
        self.shell = Process(bash, home / "log", env=env, cwd=home, prefix=ISOLATED)
        self.start = 0
        recipes = re.findall(r"^(run\S*|dev):.*\n(?:\tscripts/build.*\n)?\t(.*)", (REPOSITORY / "Makefile").read_text(), re.M)
        cases = "".join(f"{target}) {recipe} ;; " for target, recipe in recipes)
        cases = cases.replace("$(RUN)", str(quick)).replace("$(ARGS)", "${2#ARGS=}")
        self.run("ip link set lo up\n")
        self.run(f"make() {{ case $1 in quick) ;; {cases}*) false ;; esac; }}\n")

    def run(self, commands):
        self.start = len(self.shell.output())
        os.write(self.input, f"{commands}echo {FINISHED}\n".encode())
        self.expect(FINISHED)

    def expect(self, text):
        """Waits until each line of `text` has been printed since the last command began."""
        expected = {normalized(line) for line in text.splitlines()} - {"", "..."}

        def missing():
            assert self.shell.child.poll() is None, "a command failed; see the log"
            return expected - set(map(normalized, self.shell.output()[self.start :].splitlines()))

        eventually(lambda: f"the output {missing()}", lambda: not missing(), 120)

    def close(self):
        self.shell.close()
        os.close(self.input)


@pytest.mark.parametrize("page", [pytest.param(page, marks=pytest.mark.part(PARTS.get(page, "test"))) for page in TUTORIALS])
def test_commands_print_what_the_page_shows(page, root, programs, tmp_path):
    terminal = Terminal(tmp_path, programs)
    try:
        for block in blocks(page):
            if block.mark == "output":
                terminal.expect(block.text)
            elif block.mark == "background":
                terminal.run(f"(\n{block.text}) &\n")
            elif block.language == "sh" and not block.mark:
                terminal.run(block.text)
    finally:
        terminal.close()


@pytest.mark.parametrize("page", TUTORIALS)
def test_python_excerpts_come_from_the_examples(page):
    examples = "".join(path.read_text() for path in (REPOSITORY / "examples").glob("*.py"))
    for block in blocks(page):
        assert block.language != "python" or block.text in examples, block.text


@pytest.mark.parametrize("page", PAGES)
def test_reference_page_is_up_to_date(page, programs):
    assert (FOLDER / page).read_text() == generated(page, programs), "run `make generate`"
