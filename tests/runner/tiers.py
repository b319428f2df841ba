"""Defines what `make check`, `make lint`, `make test` and each part of `make test-full` run.

Usage: tiers.py check [CRATE] | lint | test | full [PART|all] | status

docs/testing.md explains the tiers, and how to assign a test to one.
"""

import os
import sys
import time
from pathlib import Path

from results import Results, describe_commit
from steps import Interrupted, Step, count_cargo, count_pytest, run

ROOT = Path(__file__).resolve().parents[2]

#: Property tests use the same cases in every run, so that a result depends only on the code.
#: Plain `cargo test` draws new cases.
FIXED_CASES = {"PROPTEST_RNG_SEED": "7"}

#: The numbers of seeds in `make test` and in the part `simulation`. Those of `make test` are small,
#: because CI limits its time. Only the full numbers must cover every counted event.
SEEDS = {
    "SEEDS": (12, 1000),
    "LYING_SEEDS": (2, 24),
    "GROWTH_SEEDS": (1, 4),
    "BACKFILL_SEEDS": (4, 24),
    "BACKUP_SEEDS": (4, 200),
    "CONTENTION_SEEDS": (1, 6),
    "SCALE_OUT_SEEDS": (1, 8),
    "REGIONS_SEEDS": (3, 240),
    "CAPACITY_SEEDS": (18, 180),
    "LEADERLESS_SEEDS": (8, 300),
    "LASTING_SEEDS": (9, 360),
    "SEARCH_SEEDS": (1, 20),
    "CORRUPTION_SEEDS": (7, 280),
    "ABSENCE_SEEDS": (2, 40),
    "OUTAGE_SEEDS": (2, 40),
    "OVERLOAD_SEEDS": (2, 60),
    "REPLAY_SEEDS": (1, 4),
    "OPERATOR_SEEDS": (6, 100),
}
TEST_SEEDS = {name: str(count) for name, (count, _) in SEEDS.items()}
FULL_SEEDS = {name: str(count) for name, (_, count) in SEEDS.items()}

#: The names of the simulator tests contain this string.
SIMULATION = "simulation_"
OPERATOR_SIMULATION = "simulation_of_the_operator"
#: An ignored Rust test that only prints measurements.
MEASUREMENT = "transport_costs"
#: Features that enable further test targets, which are linted in every run.
LINTED_FEATURES = "kv-sim/mutants,kv-operator-sim/mutants"

WORKSPACE = ("--workspace",)
#: This leaves out the examples in documentation, which the part `release` runs.
ALL_TESTS = (*WORKSPACE, "--tests")
#: `make test` runs programs that share their build with the Rust tests. The parts of
#: `make test-full` run the optimized programs that are shipped.
DEV, RELEASE = {"RINGKV_PROFILE": "dev"}, {"RINGKV_PROFILE": "release"}
BUILD_PROGRAMS = Step("Build optimized programs", ("scripts/build", "release"))
FORMAT_SCHEMA = Step("Schema of the formats", ("python3", "scripts/generate_schema.py", "--check"))
RUST_DOCUMENTATION = Step(
    "Rust documentation",
    ("scripts/cargo", "doc", "--locked", "--no-deps", "--keep-going", *WORKSPACE),
    {"RUSTDOCFLAGS": "-D warnings"},
)


def cargo_test(name, selection, *arguments, env=FIXED_CASES, **options):
    """Returns a step that runs Rust tests. `arguments` go to the test harness."""
    command = ("scripts/cargo", "test", "--locked", "--no-fail-fast", *selection, "--", *arguments)
    return Step(name, command, env, count_cargo, **options)


def pytest(name, script, part, env=RELEASE, **options):
    """Returns a step that runs the Python tests of one part with one of the scripts."""
    return Step(name, (f"scripts/{script}", f"--part={part}"), env, count_pytest, **options)


def setup():
    return Step("Setup", ("scripts/setup", "build"))


def rust_lints(selection):
    features = ("--features", LINTED_FEATURES) if selection == WORKSPACE else ()
    clippy = ("scripts/cargo", "clippy", "--locked", *selection, "--all-targets", *features)
    return [
        Step("Format", ("cargo", "fmt", "--all", "--check")),
        Step("Clippy", (*clippy, "--", "-D", "warnings")),
    ]


def build_rust_tests(selection):
    return Step("Build Rust tests", ("scripts/cargo", "test", "--locked", "--no-run", *selection))


def program_tests(profile, after_tools=()):
    """Returns the steps of `make test` that run the programs."""
    return [
        pytest("Processes and clients", "e2e", "test", profile),
        pytest("Chart and API server", "api-server", "test", profile, after=after_tools),
        pytest("Smoke path on kind", "kind", "test", profile),
    ]


def check(crate=None):
    selection = ("--package", crate) if crate else WORKSPACE
    return [
        setup(),
        FORMAT_SCHEMA,
        *rust_lints(selection),
        build_rust_tests(selection),
        cargo_test("Rust tests", (*selection, "--tests")),
    ]


def lint():
    return [setup(), FORMAT_SCHEMA, Step("Other lints", ("scripts/lint",)), *rust_lints(WORKSPACE)]


def test():
    tools = "Kubernetes tools"
    return [
        Step("Kubernetes settings", ("scripts/kind", "check")),
        setup(),
        Step("Test clients", ("scripts/setup", "python", "faults", "go")),
        # This build uses the CPU whenever Cargo leaves a core idle.
        Step(tools, ("scripts/kind", "prepare"), background=True),
        build_rust_tests(WORKSPACE),
        Step("Build programs", ("scripts/build", "dev")),
        # The simulators take the most CPU time, so they use whatever the following steps leave.
        cargo_test(
            "Simulators",
            ALL_TESTS,
            "--nocapture",
            SIMULATION,
            env=TEST_SEEDS,
            background=True,
        ),
        Step("Test runner", ("scripts/pytest", "tests/runner"), counter=count_pytest),
        Step("Checkers", ("scripts/pytest", "tests/chaos", "tests/steady"), counter=count_pytest),
        cargo_test("Rust tests", ALL_TESTS, "--include-ignored", "--skip", SIMULATION, "--skip", MEASUREMENT),
        *program_tests(DEV, after_tools=(tools,)),
    ]


#: Optimized, because these steps run the node simulator for many minutes.
NODE_SIMULATOR = ("--release", "--package", "kv-sim", "--features", "mutants")
OPERATOR_MUTANTS = ("--features", "kv-operator-sim/mutants", "--test", "operator_mutants")


def on_kind(part):
    return [BUILD_PROGRAMS, pytest(part, "kind", part)]


#: The parts of `make test-full`. Each should take at most 30 minutes on two cores.
PARTS = {
    "release": [
        RUST_DOCUMENTATION,
        Step("Examples in the documentation", ("scripts/cargo", "test", "--locked", "--doc", *WORKSPACE)),
        BUILD_PROGRAMS,
        *program_tests(RELEASE),
    ],
    "simulation": [
        cargo_test(
            "simulation (nodes)",
            (*NODE_SIMULATOR, "--test", "simulation"),
            "--nocapture",
            env=FULL_SEEDS,
        ),
        cargo_test(
            "simulation (operator)",
            (*WORKSPACE, "--test", "simulation"),
            "--nocapture",
            OPERATOR_SIMULATION,
            env=FULL_SEEDS,
        ),
        cargo_test(
            "simulation (reconciler)",
            (*WORKSPACE, "--test", "reconcile"),
            "converges_despite_faults",
            env=FIXED_CASES | {"RECONCILE_CASES": "256"},
        ),
    ],
    "mutants": [
        cargo_test("mutants (nodes)", (*NODE_SIMULATOR, "--test", "mutants"), "--nocapture"),
        cargo_test("mutants (operator)", (*WORKSPACE, *OPERATOR_MUTANTS), "--nocapture"),
    ],
    "processes": [
        BUILD_PROGRAMS,
        pytest("processes", "e2e", "processes"),
        cargo_test("processes (transport)", (*WORKSPACE, "--lib"), "--ignored", "--nocapture", MEASUREMENT),
    ],
    "faults": [BUILD_PROGRAMS, pytest("faults", "e2e", "faults")],
    "recovery": [BUILD_PROGRAMS, pytest("recovery", "e2e", "recovery")],
    # A fixed seed keeps the coverage the same. This duration has every kind of fault.
    "chaos": [BUILD_PROGRAMS, Step("chaos", ("scripts/chaos", "--seed=1", "--duration=270s"), RELEASE)],
    "backup": [BUILD_PROGRAMS, pytest("backup", "e2e", "backup")],
    "access": [BUILD_PROGRAMS, pytest("access", "e2e", "access")],
    "cache": [BUILD_PROGRAMS, pytest("cache", "e2e", "cache")],
    "capacity": [BUILD_PROGRAMS, pytest("capacity", "e2e", "capacity")],
    "large-data": [BUILD_PROGRAMS, pytest("large-data", "e2e", "large-data")],
    "large-metadata": [BUILD_PROGRAMS, pytest("large-metadata", "e2e", "large-metadata")],
    "leaderless": [BUILD_PROGRAMS, pytest("leaderless", "e2e", "leaderless")],
    "regions": [BUILD_PROGRAMS, pytest("regions", "e2e", "regions")],
    "pipelines": [BUILD_PROGRAMS, pytest("pipelines", "e2e", "pipelines")],
    "migration": [BUILD_PROGRAMS, pytest("migration", "e2e", "migration")],
    "differential": [BUILD_PROGRAMS, pytest("differential", "e2e", "differential")],
    "speed": [BUILD_PROGRAMS, pytest("speed", "e2e", "speed")],
    "console": [
        BUILD_PROGRAMS,
        Step("Browser", ("scripts/setup", "browser")),
        # One test at a time, because two of them measure time.
        Step(
            "console",
            ("scripts/e2e", "--part=console", "-n0"),
            RELEASE | {"RINGKV_SCREENSHOTS": "docs/images"},
            count_pytest,
        ),
    ],
    "sdks": [BUILD_PROGRAMS, pytest("sdks", "e2e", "sdks")],
    "kubernetes-operations": on_kind("kubernetes-operations"),
    "kubernetes-mistakes": on_kind("kubernetes-mistakes"),
    "kubernetes-regions": on_kind("kubernetes-regions"),
    "kubernetes-failures": on_kind("kubernetes-failures"),
    "kubernetes-backup": on_kind("kubernetes-backup"),
    "kubernetes-cache": on_kind("kubernetes-cache"),
    "kubernetes-operator": on_kind("kubernetes-operator"),
    "kubernetes-pipelines": on_kind("kubernetes-pipelines"),
    "kubernetes-production": [
        *on_kind("kubernetes-production"),
        pytest("kubernetes-production (installation)", "api-server", "kubernetes-production"),
    ],
    "thousand-clusters": [
        BUILD_PROGRAMS,
        pytest("thousand-clusters", "api-server", "thousand-clusters"),
    ],
}


def run_parts(parts, results):
    """Runs each part of `parts`, which maps names to steps, and records its result."""
    passed = True
    for name, steps in parts.items():
        commit, started = describe_commit(ROOT), time.monotonic()
        part_passed = run(f"make test-full PART={name}", [setup(), *steps])
        # An edit during the run may have reached some steps and not others.
        tested = commit if describe_commit(ROOT) == commit else None
        results.record(name, tested, part_passed, time.monotonic() - started)
        passed &= part_passed
    return passed


def full(part=None):
    results = Results.in_cache()
    if part == "all":
        names = list(PARTS)
    elif part in PARTS:
        names = [part]
    elif part:
        sys.exit(f"There is no part named {part!r}. Choose all, or one of: {', '.join(PARTS)}")
    else:
        names = results.pending(PARTS, describe_commit(ROOT))
    passed = run_parts({name: PARTS[name] for name in names}, results)
    if part not in PARTS:
        status()
    return passed


def status():
    print(Results.in_cache().report(PARTS, describe_commit(ROOT)))
    return True


def main(command=None, *arguments):
    commands = {
        "check": lambda *crate: run(" ".join(("make check", *crate)), check(*crate)),
        "lint": lambda: run("make lint", lint()),
        "test": lambda: run("make test", test()),
        "full": full,
        "status": status,
    }
    if command not in commands:
        sys.exit(__doc__)
    os.chdir(ROOT)
    # Many tests cannot run on an existing cluster, so a tier would pass without them. A tier must
    # also test the programs of this commit.
    for variable in ("KUBECONFIG", "RINGKV_BIN"):
        os.environ.pop(variable, None)
    try:
        return 0 if commands[command](*arguments) else 1
    except Interrupted:
        return 130


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
