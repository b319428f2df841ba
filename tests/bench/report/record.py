"""Stores the results of one benchmark, with the machine and the versions that produced them.

Usage: record.py RESULTS OUTPUT --command COMMAND --seconds N --data DIR [--etcd PROGRAM]
"""

import argparse
import datetime
import json
import os
import platform
import re
import subprocess
import tomllib
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
#: The files that the benchmarks write. Changes to them do not affect the programs.
GENERATED = (":!docs/benchmarks", ":!docs/benchmarks.md", ":!README.md")


def output(*command):
    return subprocess.check_output(command, cwd=ROOT, text=True, stderr=subprocess.STDOUT).strip()


def machine(data):
    model = re.search(r"^model name\s*: (.*)", Path("/proc/cpuinfo").read_text(), re.M)
    memory_gib = os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES") / 2**30
    file_system = output("df", "--output=fstype", data).split()[-1]
    system = platform.freedesktop_os_release()["PRETTY_NAME"]
    kernel = re.match(r"[\d.]*\d", platform.release())[0]
    return (
        f"{len(os.sched_getaffinity(0))} cores ({model[1] if model else platform.machine()}), "
        f"{memory_gib:.0f} GiB of memory, {file_system}, {system}, Linux {kernel}"
    )


def commit():
    is_changed = output("git", "status", "--porcelain", "--", ".", *GENERATED)
    return output("git", "rev-parse", "--short", "HEAD") + (" with changes" if is_changed else "")


def versions(etcd, postgres):
    workspace = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]
    found = [f"ringkv {workspace['package']['version']}"]
    found.append(f"Rust {output('rustc', '--version').split()[1]}")
    if etcd:
        found.append(f"etcd {output(etcd, '--version').split()[2]}")
    if postgres:
        found.append(f"PostgreSQL {output(postgres / 'postgres', '--version').split()[2]}")
    return found


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("results", type=Path)
    parser.add_argument("output", type=Path)
    parser.add_argument("--command", required=True)
    parser.add_argument("--seconds", required=True, type=int)
    parser.add_argument("--data", required=True)
    parser.add_argument("--etcd")
    parser.add_argument("--postgres", type=Path)
    parser.add_argument("--seaweedfs", help="ignored, because it is not compared with ringkv")
    arguments = parser.parse_args()
    results = json.loads(arguments.results.read_text()) | {
        "command": arguments.command,
        "commit": commit(),
        "date": datetime.date.today().isoformat(),
        "machine": machine(arguments.data),
        "seconds": arguments.seconds,
        "versions": versions(arguments.etcd, arguments.postgres),
    }
    arguments.output.parent.mkdir(parents=True, exist_ok=True)
    arguments.output.write_text(json.dumps(results, indent=1, ensure_ascii=False) + "\n")


if __name__ == "__main__":
    main()
