"""Defines what `make check`, `make test` and each part of `make test-full` run.

Usage: tiers.py check [CRATE] | test | full [PART]

docs/testing.md explains the tiers, and how to assign a test to one.
"""

import os
import sys
from pathlib import Path

from steps import Step, count_cargo, count_pytest, run

ROOT = Path(__file__).resolve().parents[2]

#: Property tests use the same cases in every run, so that a result depends only on the code.
#: Plain `cargo test` draws new cases.
FIXED_CASES = {"PROPTEST_RNG_SEED": "7"}

#: With fewer than 200 and 100 seeds, the simulators do not assert that every event was covered.
TEST_SEEDS = {
    "SEEDS": "200",
    "LYING_SEEDS": "24",
    "GROWTH_SEEDS": "4",
    "BACKFILL_SEEDS": "24",
    "BACKUP_SEEDS": "16",
    "CONTENTION_SEEDS": "6",
    "SCALE_OUT_SEEDS": "8",
    "REGIONS_SEEDS": "6",
    "CAPACITY_SEEDS": "180",
    "LEADERLESS_SEEDS": "20",
    "REPLAY_SEEDS": "4",
    "OPERATOR_SEEDS": "100",
}
FULL_SEEDS = TEST_SEEDS | {"SEEDS": "1000", "REGIONS_SEEDS": "240", "BACKUP_SEEDS": "200"}
FULL_SEEDS |= {"LEADERLESS_SEEDS": "300"}

#: The names of the simulator tests contain this string.
SIMULATION = "simulation_"
#: An ignored Rust test that only prints measurements.
MEASUREMENT = "transport_costs"
#: Features that enable further test targets, which are linted in every run.
LINTED_FEATURES = "kv-sim/mutants,kv-operator-sim/mutants"

WORKSPACE = ("--workspace",)
#: `make test` runs programs that share their build with the Rust tests. The parts of
#: `make test-full` run the optimized programs that are shipped.
DEV, RELEASE = {"RINGKV_PROFILE": "dev"}, {"RINGKV_PROFILE": "release"}
BUILD_PROGRAMS = Step("Build optimized programs", ("scripts/build", "test-release"))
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


def check(crate=None):
    selection = ("--package", crate) if crate else WORKSPACE
    return [
        setup(),
        FORMAT_SCHEMA,
        *rust_lints(selection),
        build_rust_tests(selection),
        cargo_test("Rust tests", selection),
    ]


def test():
    tools = "Kubernetes tools"
    return [
        Step("Kubernetes settings", ("scripts/kind", "check")),
        setup(),
        # These builds use the CPU while other steps wait for downloads.
        Step("RocksDB", ("scripts/rocksdb",), background=True),
        Step("Test clients", ("scripts/setup", "python", "faults", "java")),
        Step(tools, ("scripts/kind", "prepare"), background=True),
        FORMAT_SCHEMA,
        *rust_lints(WORKSPACE),
        Step("Other lints", ("scripts/lint",)),
        Step("Advisories", ("scripts/advisories",)),
        build_rust_tests(WORKSPACE),
        Step("Build programs", ("scripts/build", "test-dev")),
        # The simulators take the most CPU time, so they use whatever the following steps leave.
        cargo_test(
            "Simulators",
            (*WORKSPACE, "--tests"),
            "--nocapture",
            SIMULATION,
            env=TEST_SEEDS,
            background=True,
        ),
        Step("Test runner", ("scripts/pytest", "tests/runner"), counter=count_pytest),
        cargo_test(
            "Rust tests", WORKSPACE, "--include-ignored", "--skip", SIMULATION, "--skip", MEASUREMENT
        ),
        pytest("Processes and clients", "e2e", "test", DEV),
        pytest("Chart and API server", "api-server", "test", DEV, after=(tools,)),
        pytest("Smoke path on kind", "kind", "test", DEV),
    ]


#: Optimized, because these steps run the node simulator for many minutes.
NODE_SIMULATOR = ("--release", "--package", "kv-sim", "--features", "mutants")
OPERATOR_MUTANTS = ("--features", "kv-operator-sim/mutants", "--test", "operator_mutants")


def on_kind(part):
    return [BUILD_PROGRAMS, pytest(part, "kind", part)]


#: The parts of `make test-full`. Each must take at most 30 minutes on two cores.
PARTS = {
    "simulation": [
        cargo_test(
            "simulation", (*NODE_SIMULATOR, "--test", "simulation"), "--nocapture", env=FULL_SEEDS
        ),
    ],
    "mutants": [
        cargo_test("mutants (nodes)", (*NODE_SIMULATOR, "--test", "mutants"), "--nocapture"),
        cargo_test("mutants (operator)", (*WORKSPACE, *OPERATOR_MUTANTS), "--nocapture"),
    ],
    "processes": [
        BUILD_PROGRAMS,
        pytest("processes", "e2e", "processes"),
        cargo_test(
            "processes (transport)", (*WORKSPACE, "--lib"), "--ignored", "--nocapture", MEASUREMENT
        ),
    ],
    "backup": [BUILD_PROGRAMS, pytest("backup", "e2e", "backup")],
    "access": [BUILD_PROGRAMS, pytest("access", "e2e", "access")],
    "cache": [BUILD_PROGRAMS, pytest("cache", "e2e", "cache")],
    "capacity": [BUILD_PROGRAMS, pytest("capacity", "e2e", "capacity")],
    "large-metadata": [BUILD_PROGRAMS, pytest("large-metadata", "e2e", "large-metadata")],
    "leaderless": [BUILD_PROGRAMS, pytest("leaderless", "e2e", "leaderless")],
    "regions": [BUILD_PROGRAMS, pytest("regions", "e2e", "regions")],
    "pipelines": [BUILD_PROGRAMS, pytest("pipelines", "e2e", "pipelines")],
    "speed": [BUILD_PROGRAMS, pytest("speed", "e2e", "speed")],
    "sdks": [BUILD_PROGRAMS, pytest("sdks", "e2e", "sdks")],
    "kubernetes-operations": on_kind("kubernetes-operations"),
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


def full(part=None):
    if part and part not in PARTS:
        sys.exit(f"There is no part named {part!r}. Choose one of: {', '.join(PARTS)}")
    steps = [step for name in ([part] if part else PARTS) for step in PARTS[name]]
    # Several parts start with the same build, which only has to run once.
    return [setup(), *{step.name: step for step in steps}.values()]


def main(tier=None, *arguments):
    tiers = {"check": ("check", check), "test": ("test", test), "full": ("test-full", full)}
    if tier not in tiers:
        sys.exit(__doc__)
    target, steps = tiers[tier]
    os.chdir(ROOT)
    # Many tests cannot run on an existing cluster, so a tier would pass without them.
    os.environ.pop("KUBECONFIG", None)
    return 0 if run(" ".join(("make", target, *arguments)), steps(*arguments)) else 1


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
