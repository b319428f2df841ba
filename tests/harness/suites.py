"""Builds and runs the SDK tests in other languages, and reports their failures by name.

Each suite is built once and cached.
"""

import fcntl
import hashlib
import json
import os
import re
import shutil
import subprocess
import xml.etree.ElementTree
from pathlib import Path

from .binaries import REPOSITORY, clean_environment

CLIENTS = Path(__file__).resolve().parents[1] / "clients"
CACHE = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "ringkv" / "clients"
# On two cores that also run other tests, building the AWS SDK for Rust can take over ten minutes.
BUILD_SECONDS, RUN_SECONDS = 1800, 120

#: The access key that the suites sign with, and the arguments that configure it on a node.
KEY = {"AWS_ACCESS_KEY_ID": "AKIDEXAMPLE", "AWS_SECRET_ACCESS_KEY": "wJalrXUtnFEMI/K7MDENG+bPxRfiCYEXAMPLEKEY"}
AUTH_ARGUMENTS = ("--access-key", KEY["AWS_ACCESS_KEY_ID"], "--secret-key", KEY["AWS_SECRET_ACCESS_KEY"])


def run_tool(*arguments, seconds, **options):
    """Runs a tool and returns (exit status, combined stdout and stderr)."""
    result = subprocess.run(
        [str(a) for a in arguments], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, errors="replace", timeout=seconds, check=False, **options
    )
    return result.returncode, result.stdout


def run_build_step(*arguments, **options):
    """Runs a build command at low priority and returns its output."""
    assert shutil.which(arguments[0]), f"{arguments[0]} is missing: see the requirements in the README, and scripts/setup"
    status, output = run_tool("nice", *arguments, seconds=BUILD_SECONDS, env=clean_environment(), **options)
    assert status == 0, f"{' '.join(map(str, arguments))} exited with {status}: {output}"
    return output


def cached(name, files, build):
    """Returns a cache directory for the contents of `files`.

    On a cache miss, `build(directory)` fills it while other processes wait.
    """
    digest = hashlib.sha256()
    for path in sorted(files):
        content = path.read_bytes()
        digest.update(f"{path.name} {len(content)}\n".encode() + content)
    folder = CACHE / f"{name}-{digest.hexdigest()[:16]}"
    CACHE.mkdir(parents=True, exist_ok=True)
    with open(CACHE / f"{name}.lock", "w", encoding="ascii") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not folder.exists():
            staging = folder.with_suffix(".part")
            shutil.rmtree(staging, ignore_errors=True)
            staging.mkdir()
            build(staging)
            staging.rename(folder)
    return folder


def environment(endpoint):
    """Returns the environment for a suite, without the user's AWS settings."""
    return clean_environment(DYNAMODB_ENDPOINT=endpoint, AWS_CONFIG_FILE=os.devnull, AWS_SHARED_CREDENTIALS_FILE=os.devnull, **KEY)


class Outcome:
    """The names of the tests that passed, and the output of each failed test by name."""

    def __init__(self, passed, failed):
        self.passed, self.failed = passed, failed


def go(endpoint):
    """Runs the tests in clients/go."""
    source = CLIENTS / "go"
    folder = cached("go", source.glob("*.*"), lambda staging: run_build_step("go", "test", "-c", "-o", staging / "tests", ".", cwd=source))
    status, output = run_tool(folder / "tests", "-test.v", seconds=RUN_SECONDS, env=environment(endpoint))
    outcome = parse_go_output(output)
    assert outcome.passed or outcome.failed, output
    assert status == 0 or outcome.failed, output
    return outcome


def go_program(name):
    """Builds the program in a subdirectory of clients/go, and returns its path."""
    source = CLIENTS / "go"
    files = [source / "go.mod", source / "go.sum", *(source / name).iterdir()]
    return cached(f"go-{name}", files, lambda staging: run_build_step("go", "build", "-o", staging / name, f"./{name}", cwd=source)) / name


def parse_go_output(output):
    """Parses the output of `-test.v`. A line belongs to the test in the last `===` marker."""
    current, lines, results = None, {}, {}
    for line in output.splitlines():
        if mark := re.match(r"=== (?:RUN|NAME|CONT|PAUSE) +(\S.*)$", line):
            current = mark[1]
        elif end := re.match(r" *--- (PASS|FAIL|SKIP): (.*) \([\d.]+s\)$", line):
            results[end[2]] = end[1]
        elif current:
            lines.setdefault(current, []).append(line)
    # A panic aborts the run, so the current test has no result line.
    if "\npanic: " in output:
        results[current or "panic"] = "FAIL"
    failed = {name: "\n".join(lines.get(name, [])) for name, end in results.items() if end == "FAIL"}
    # A test fails when one of its subtests does. Report only the subtest, which has the reason.
    failed = {name: text for name, text in failed.items() if not any(other.startswith(name + "/") for other in failed)}
    return Outcome([name for name, end in results.items() if end == "PASS"], failed)


PLUGIN = "org.apache.maven.plugins:maven-dependency-plugin:3.8.1:copy-dependencies"


def build_java(name):
    """Compiles clients/NAME, and returns the directories of its jars and of its classes."""
    run_build_step(REPOSITORY / "scripts/setup", "java")
    source = CLIENTS / name
    locks, sources = [source / "pom.xml", source / "jars.sha256"], list((source / "src").glob("*.java"))
    jars = cached(f"{name}-jars", locks, lambda staging: fetch_jars(source, staging))
    javac = ("javac", "-proc:none", "-Xlint:-unchecked", "-cp", f"{jars}/*")
    return jars, cached(name, locks + sources, lambda staging: run_build_step(*javac, "-d", staging, *sources))


def fetch_jars(source, folder):
    """Downloads the dependencies with Maven and checks that they match jars.sha256 exactly."""
    # Copy the POM, because Maven creates a directory next to it.
    shutil.copy(source / "pom.xml", folder)
    run_build_step("mvn", "-q", "-B", PLUGIN, f"-DoutputDirectory={folder}", "-DincludeScope=runtime", cwd=folder)
    listed = dict(reversed(line.split()) for line in (source / "jars.sha256").read_text().splitlines())
    downloaded = {jar.name: hashlib.sha256(jar.read_bytes()).hexdigest() for jar in folder.glob("*.jar")}
    assert downloaded == listed, f"jars differ from jars.sha256: {sorted(set(downloaded.items()) ^ set(listed.items()))}"


def java_command(jars, classes):
    """Returns the command that starts a JVM, without the main class."""
    # The JVM is short-lived, so use the compiler and garbage collector that start fastest.
    return ("java", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-cp", f"{jars}/*:{classes}")


def java(endpoint, reports):
    """Runs the tests in clients/java. JUnit writes its reports to the directory `reports`."""
    jars, classes = build_java("java")
    launch = (*java_command(jars, classes), "org.junit.platform.console.ConsoleLauncher")
    options = ("execute", f"--scan-classpath={classes}", "--disable-banner", "--details=none", f"--reports-dir={reports}")
    status, output = run_tool(*launch, *options, seconds=RUN_SECONDS, env=environment(endpoint))
    assert status in (0, 1), output
    outcome = Outcome([], {})
    for case in xml.etree.ElementTree.parse(reports / "TEST-junit-jupiter.xml").iter("testcase"):
        name = f"{case.get('classname')}.{case.get('name').removesuffix('()')}"
        problem = case.find("failure") if case.find("failure") is not None else case.find("error")
        if problem is None:
            outcome.passed.append(name)
        else:
            outcome.failed[name] = problem.text
    # A failure in the setup or teardown of a class is not reported as a test case.
    assert outcome.passed or outcome.failed, output
    assert status == 0 or outcome.failed, output
    return outcome


def kinesis(endpoint, *arguments):
    """Runs the consumer in clients/kinesis to completion and returns its output."""
    launch = (*java_command(*build_java("kinesis")), "Consume", endpoint)
    # The library sleeps for random intervals of up to a minute.
    status, output = run_tool(*launch, *arguments, seconds=2 * RUN_SECONDS, env=environment(endpoint))
    assert status == 0, output
    return output


def build_rust(source, folder):
    """Builds the tests in a shared target directory, so that the SDK is compiled only once."""
    options = ("--locked", "--no-run", "--message-format=json-render-diagnostics", "--target-dir", CACHE / "rust-target")
    output = run_build_step("cargo", "test", *options, cwd=source)
    built = [json.loads(line) for line in output.splitlines() if line.startswith("{")]
    [program] = [message["executable"] for message in built if message.get("executable") and message["target"]["name"] == "sdk"]
    shutil.copy(program, folder / "tests")


def rust(endpoint):
    """Runs the tests in clients/rust."""
    source = CLIENTS / "rust"
    files = [source / "Cargo.toml", source / "Cargo.lock", *(source / "src").iterdir(), *(source / "tests").iterdir()]
    folder = cached("rust", files, lambda staging: build_rust(source, staging))
    status, output = run_tool(folder / "tests", seconds=RUN_SECONDS, env=environment(endpoint))
    outcome = parse_rust_output(output)
    assert outcome.passed or outcome.failed, output
    assert status == 0 or outcome.failed, output
    return outcome


def rust_example(name):
    """Builds a program in clients/rust/examples, and returns its path."""
    source, target = CLIENTS / "rust", CACHE / "rust-target"

    def build(folder):
        run_build_step("cargo", "build", "--locked", "--example", name, "--target-dir", target, cwd=source)
        shutil.copy(target / "debug/examples" / name, folder)

    return cached(f"rust-{name}", [source / "Cargo.toml", source / "Cargo.lock", source / f"examples/{name}.rs"], build) / name


def parse_rust_output(output):
    """Parses libtest's output: one result line per test, then the output of each failed test."""
    results = dict(re.findall(r"^test (\S+) \.\.\. (ok|FAILED)$", output, re.MULTILINE))
    lines = dict(re.findall(r"^---- (\S+) stdout ----\n(.*?)(?=^---- |^failures:|\Z)", output, re.MULTILINE | re.DOTALL))
    failed = {name: lines.get(name, "").strip() for name, end in results.items() if end == "FAILED"}
    return Outcome([name for name, end in results.items() if end == "ok"], failed)
