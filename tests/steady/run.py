"""Samples the resources of three nodes under a constant load. See docs/testing.md."""

import argparse
import contextlib
import json
import os
import re
import shutil
import signal
import subprocess
import sys
import time
from pathlib import Path

from chaos.run import parse_duration
from harness import backups
from harness.binaries import binary
from harness.cgroup import start_with_memory_limit
from harness.cluster import Cluster
from harness.metrics import scrape
from harness.suites import CACHE

from . import growth
from .workload import RECORD_BYTES, RIDES, SESSIONS, Workload

#: The smallest recommended limit, so that the caches fill early in the run.
MEMORY_BYTES = 512 * growth.MIB
SAMPLE_SECONDS = 10
#: The share of the steps that may fail. Clients do not retry, not even after a conflict.
ERROR_SHARE_MAX = 0.001


def disk_bytes(folder):
    total = 0
    for parent, _, names in os.walk(folder):
        for name in names:
            with contextlib.suppress(FileNotFoundError):
                total += os.stat(os.path.join(parent, name)).st_size
    return total


def resources_of(pid):
    """Raises `FileNotFoundError` if the process has ended."""
    status = Path(f"/proc/{pid}/status").read_text()
    memory, threads = (int(re.search(rf"{field}:\s+(\d+)", status)[1]) for field in ("RssAnon", "Threads"))
    return {"memory": 1024 * memory, "threads": threads, "files": len(os.listdir(f"/proc/{pid}/fd"))}


def take_sample(cluster, pids, workload):
    processes = {name: resources_of(pid) for name, pid in pids.items()}
    for name in cluster.names:
        data = next(cluster.node_dir(name).glob("*/identity")).parent
        series = sum(not line.startswith("#") for line in scrape(cluster, name).splitlines())
        processes[name] |= {"series": series, "engine": disk_bytes(data / "engine"), "log": disk_bytes(data / "log")}
    return {"processes": processes, "bucket": disk_bytes(cluster.root / "backups"), "retained": workload.records * RECORD_BYTES}


def execute(cluster, options, cleanup):
    """Runs the load, and yields the violations."""
    (cluster.root / "backups").mkdir()
    cluster.write("spec: " + json.dumps({"nodes": 3, "backup": {"location": {"url": f"file://{cluster.root}/backups"}}}))
    start_with_memory_limit(cluster, MEMORY_BYTES, cleanup)
    cluster.wait_for_condition("BackupReady", "True")
    pids = cluster.pids() | {"operator": cluster.operator.child.pid}
    workload, started, samples = Workload(cluster), time.monotonic(), []
    with open(options.output / "samples.jsonl", "w", buffering=1) as file:
        while (seconds := time.monotonic() - started) < options.duration:
            samples.append({"seconds": round(seconds)} | take_sample(cluster, pids, workload))
            print(json.dumps(samples[-1]), file=file)
            time.sleep(SAMPLE_SECONDS)
    workload.stop()
    # The resources mean nothing if the background work has stopped.
    backups.wait_until_restorable(workload.admin, RIDES, backups.mark())
    oldest = min(int(item["expires"]["N"]) for item in backups.scan(workload.admin, SESSIONS))
    print(f"Steps: {dict(workload.steps)}\nErrors: {dict(workload.errors)}\nStream records: {workload.records}")
    yield from growth.violations(samples)
    if oldest < time.time() - 300:
        yield "TTL has left an item for more than five minutes"
    for step, count in workload.steps.items():
        if sum(n for error, n in workload.errors.items() if error.startswith(step)) > ERROR_SHARE_MAX * count:
            yield f"{step} failed too often"
    if len(workload.steps) < len(workload.threads):
        yield "a kind of request has never succeeded"


def main():
    parser = argparse.ArgumentParser(prog="scripts/steady", description=__doc__)
    parser.add_argument("--duration", type=parse_duration, default="2h", help="time of the load [default: 2h]")
    parser.add_argument("--output", type=Path, help="new directory for the results [default: below ~/.cache/ringkv/steady]")
    parser.add_argument("--plot-python", default=sys.executable, help=argparse.SUPPRESS)
    options = parser.parse_args()
    if os.geteuid() != 0:
        sys.exit("A steady run limits the nodes' memory with cgroups. Run it as root.")
    options.output = (options.output or CACHE.parent / "steady" / time.strftime("%Y%m%d-%H%M%S")).resolve()
    work = options.output / "work"
    work.mkdir(parents=True)
    print(f"Writing the samples to {options.output}.", flush=True)
    # Without this, SIGTERM would leave processes behind.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with contextlib.ExitStack() as cleanup:
        violations = list(execute(Cluster(work, node_binary=binary("kv-node")), options, cleanup))
    subprocess.run((options.plot_python, "-m", "steady.plot", options.output), check=True)
    if violations:
        sys.exit("\n".join([*violations, f"The data and the logs are in {work}."]))
    shutil.rmtree(work)
    print(f"All resources have levelled off. See {options.output / 'plot.png'}.")


if __name__ == "__main__":
    main()
