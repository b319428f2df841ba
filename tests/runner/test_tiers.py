"""Every test runs in `make test` or in exactly one part of `make test-full`.

The tests here ask pytest and Cargo to list what each step of `tiers.py` selects.
"""

import functools
import json
import os
import re
import subprocess
import sys
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

import tiers
from steps import count_cargo

#: The test directories and the pytest options of the scripts that steps call.
SUITES = {
    "scripts/e2e": ("tests/conformance", "tests/clients", "tests/e2e"),
    "scripts/api-server": ("tests/kubernetes", "--phase=standalone"),
    "scripts/kind": ("tests/kubernetes", "--phase=serial", "--phase=parallel"),
    "scripts/pytest": (),
}

TEST_STEPS = [step for step in tiers.test() if step.counter]
#: These parts repeat tests of `make test`, with other programs or with more seeds.
REPEATING_PARTS = ("release", "simulation")
OTHER_PARTS = [steps for name, steps in tiers.PARTS.items() if name not in REPEATING_PARTS]
FULL_STEPS = [step for steps in OTHER_PARTS for step in steps if step.counter]


def output(*command, stderr=subprocess.PIPE):
    done = subprocess.run(command, cwd=tiers.ROOT, stdout=subprocess.PIPE, stderr=stderr, text=True)
    assert done.returncode == 0, f"{command} failed:\n{done.stdout}{done.stderr or ''}"
    return done.stdout


@functools.cache
def python_tests(*arguments):
    """Lists the part and the name of each test that pytest collects."""
    collect = (sys.executable, "-m", "pytest", "--collect-only", "-q", "-p", "no:cacheprovider", "-p", "harness.parts", "--list-parts")
    # No test runs here, so pytest need not spend time on rewriting the assertions.
    return re.findall(r"^part (\S+) has (.*)", output(*collect, "--assert=plain", f"--rootdir={tiers.ROOT}", *arguments), re.MULTILINE)


def python_tests_of(step):
    """Lists the tests that a step runs. The steps of one script share a slow collection."""
    script, *arguments = step.command
    wanted = [argument.removeprefix("--part=") for argument in arguments if argument.startswith("--part=")]
    tests = python_tests(*SUITES[script], *(argument for argument in arguments if not argument.startswith("--part=")))
    return [name for part, name in tests if part in wanted or not wanted]


def rust_tests(*command):
    """Lists the tests that a `cargo test ... --` command would run."""
    tests, program = [], None
    for line in output(*command, "--list", stderr=subprocess.STDOUT).splitlines():
        if match := re.match(r" *Running .*/deps/([^)]+)\)", line):
            program = match[1]
        elif line.endswith(": test"):
            tests.append(f"{program} {line.removesuffix(': test')}")
    return tests


def assert_each_selected_once(everything, selections):
    assert all(selections), "a step selects no test"
    selected = Counter(test for tests in selections for test in tests)
    wrong = {test: selected[test] for test in everything if selected[test] != 1}
    assert not wrong, f"these tests are selected by no step or by several: {wrong}"


def test_each_python_test_belongs_to_one_step():
    steps = [step for step in TEST_STEPS + FULL_STEPS if step.counter is not count_cargo]
    files = (tiers.ROOT / "tests").glob("**/test_*.py")
    directories = {"/".join(file.relative_to(tiers.ROOT).parts[:2]) for file in files}
    with ThreadPoolExecutor(os.cpu_count()) as pool:
        everything = [name for tests in pool.map(python_tests, directories) for _, name in tests]
    assert_each_selected_once(everything, list(map(python_tests_of, steps)))


def test_each_rust_test_belongs_to_one_step():
    """Steps that enable features need a build of their own, so the next test covers them."""
    steps = [step for step in TEST_STEPS + FULL_STEPS if step.counter is count_cargo]
    steps = [step for step in steps if "--features" not in step.command]
    everything = rust_tests("scripts/cargo", "test", *tiers.ALL_TESTS, "--", "--include-ignored")
    assert_each_selected_once(everything, [rust_tests(*step.command) for step in steps])


def test_each_rust_target_behind_a_feature_is_linted_and_belongs_to_one_part():
    metadata = json.loads(output("cargo", "metadata", "--format-version=1", "--no-deps"))
    gated = [(package["name"], target) for package in metadata["packages"] for target in package["targets"] if target.get("required-features")]
    assert gated
    for package, target in gated:
        for feature in target["required-features"]:
            assert f"{package}/{feature}" in tiers.LINTED_FEATURES.split(",")
        if target["test"]:
            selector = ("--test", target["name"])
            steps = [step for step in FULL_STEPS if selector in zip(step.command, step.command[1:])]
            assert len(steps) == 1, f"{len(steps)} steps run {package}'s test {target['name']}"


def test_the_shipped_programs_pass_the_process_tests_of_make_test():
    def commands(steps, profile):
        return [step.command for step in steps if step.env.get("RINGKV_PROFILE") == profile]

    assert commands(tiers.PARTS["release"], "release") == commands(TEST_STEPS, "dev") != []
    workflow = (tiers.ROOT / ".github/workflows/release.yaml").read_text()
    assert "make test-full PART=release" in workflow


def test_the_testing_guide_lists_every_part():
    guide = (tiers.ROOT / "docs/testing.md").read_text()
    table = guide.partition("| Part |")[2].partition("\n\n")[0]
    assert re.findall(r"^\| `([\w-]+)` \|", table, re.MULTILINE) == list(tiers.PARTS)
