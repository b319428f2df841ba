"""Runs the workload under a schedule of faults, and checks the result. See docs/testing.md."""

import argparse
import json
import os
import random
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import time
import traceback
from collections import Counter
from pathlib import Path

from harness import backups
from harness.client import RawClient
from harness.netns import Namespace
from harness.process import STARTED
from harness.regions import add_replica
from harness.suites import CACHE
from harness.wait import eventually

from . import checkers
from .deployment import PROXY, Deployment
from .history import History
from .schedule import HOME, KINDS, REMOTE, schedule
from .streams import Consumer
from .workload import DEFINITION, DOCUMENTS, INDEX, TABLE, Workload, initial_accounts, key

#: After a fault has ended, all endpoints must serve again within this time.
RECOVERY_SECONDS = 60
#: After the last fault, each copy of the table must catch up within this time.
CONVERGENCE_SECONDS = 120
#: A request whose outcome is unknown cannot take effect after its deadline.
DEADLINE_SECONDS = 10
SPLITS_MAX = 4
VIOLATIONS_SHOWN = 5


def by_id(items):
    return {item["id"]["S"]: item for item in items}


def converge(check, seconds=CONVERGENCE_SECONDS):
    """Repeats a check until it finds no violation or the time is up, and returns the last ones."""
    deadline = time.monotonic() + seconds
    while (violations := check()) and time.monotonic() < deadline:
        time.sleep(2)
    return violations


class Run:
    def __init__(self, options, deployment):
        self.options, self.deployment, self.output = options, deployment, options.output
        self.history, self.workload, self.consumers = None, None, {}
        #: The faults so far, the changes of size, and the violations by checker.
        self.faults, self.sizes, self.results = [], [], {}

    def execute(self):
        self.deployment.start()
        self._create_table()
        self.history = History(self.output / "history.jsonl")
        self.workload = Workload(self.deployment.endpoints, self.history, self.options.seed, self.options.clients)
        self._inject_faults()
        self.workload.stop()
        stopped = time.monotonic()
        print("Waiting for the copies of the table to catch up.", flush=True)
        self.deployment.settle()
        time.sleep(max(0, stopped + DEADLINE_SECONDS - time.monotonic()))
        self._check()

    def _create_table(self):
        home, remote = self.deployment.world
        client = home.client(retries=5)
        client.create_table(**DEFINITION)
        backups.wait_for_table(client, TABLE)
        client.update_time_to_live(TableName=TABLE, TimeToLiveSpecification={"Enabled": True, "AttributeName": "expires"})
        add_replica(TABLE, home, remote)
        for region in (home, remote):
            backups.put_all(region.client(retries=5), TABLE, initial_accounts(region.name))
            self.consumers[region.name] = Consumer(region)
        backups.protect(client, TABLE)

    def _inject_faults(self):
        faults, self.midpoint = schedule(self.options.seed, self.options.duration, self.options.fault or KINDS), time.time()
        self.results["recovery"] = self._recover("the start")
        for n, fault in enumerate(faults):
            # A further fault could take away the majority, which the progress checker relies on.
            if self.results["recovery"]:
                return
            if fault.size != self.deployment.size:
                self._scale(fault.size)
            time.sleep(fault.pause)
            begin = self.history.now()
            with self.deployment.inject(fault) as description:
                begin += description["delay"]
                print(f"{begin:6.0f} s  {fault.kind} of {description['target']} for {fault.seconds} s", flush=True)
                if n == len(faults) // 2:
                    self.midpoint = time.time()
                time.sleep(fault.seconds)
                description |= {"begin": begin, "end": self.history.now()}
                self.faults.append(description)
            self.results["recovery"] = self._recover(f"{fault.kind} of {description['target']}")

    def _scale(self, size):
        print(f"{self.history.now():6.0f} s  scaling {HOME} to {size} nodes", flush=True)
        if len(self.sizes) < SPLITS_MAX:
            # A split closes a shard of the stream. It may be rejected while the partition moves.
            self.deployment.home.run("split", TABLE, "--at", json.dumps(key(DOCUMENTS[len(self.sizes)])))
        self.sizes.append({"time": self.history.now(), "nodes": size})
        self.deployment.scale(size)

    def _recover(self, after):
        def has_recovered():
            return not self.workload.struggling_endpoints() and self.deployment.first_nodes_are_up()

        def describe():
            states = {region.name: self.deployment.states(region) for region in self.deployment.world}
            return f"the recovery from {after}; failing endpoints: {self.workload.struggling_endpoints()}; nodes: {states}"

        self.workload.reset_streaks()
        try:
            eventually(describe, has_recovered, RECOVERY_SECONDS, every=0.2)
        except AssertionError as error:
            return [str(error)]
        return []

    def _scan(self, region, table=TABLE, **options):
        return backups.scan(region.client(retries=5), table, **options)

    def _check(self):
        home, remote = self.deployment.world
        results, history = self.results, self.history
        # All short leases have expired by now. The table changes until TTL has deleted them, and
        # until the last writes of the other region have arrived.
        now = time.time()
        converge(lambda: checkers.expired(by_id(self._scan(home)), now))
        results["other region"] = converge(lambda: checkers.equality(by_id(self._scan(home)), by_id(self._scan(remote))))
        items = by_id(self._scan(home))
        for region in (home, remote):
            self._check_index_and_stream(region)
        results["cache"] = converge(lambda: checkers.equality({name: items[name] for name in DOCUMENTS if name in items}, self._cached_documents()), 10)
        early = [violation for consumer in self.consumers.values() for violation in consumer.replay.early_expiries]
        results["TTL"] = early + checkers.ttl(history, items, now)
        results["transactions"] = checkers.transactions(history, items, (HOME, REMOTE))
        results["linearizability"] = checkers.linearizability(history, items, self.output)
        results["restore"] = checkers.equality(items, self._restore("restored-end", backups.mark()))
        # The other region's transactions arrive item by item, so its banks may be incomplete.
        results["restore during a fault"] = checkers.banks(self._restore("restored-middle", self.midpoint), HOME)

    def _check_index_and_stream(self, region):
        items, consumer = by_id(self._scan(region)), self.consumers[region.name]
        self.results[f"index in {region.name}"] = converge(lambda: checkers.index(items, self._scan(region, IndexName=INDEX)))
        differences = converge(lambda: checkers.equality(items, consumer.items()))
        hint = [f"the consumer's last error was {consumer.last_error}"] if differences else []
        self.results[f"stream in {region.name}"] = hint + consumer.replay.gaps + differences

    def _cached_documents(self):
        client = RawClient(self.deployment.home.url(PROXY))
        responses = [client.call("GetItem", TableName=TABLE, Key=key(name)) for name in DOCUMENTS]
        client.close()
        return by_id(response["Item"] for response in responses if "Item" in response)

    def _restore(self, target, moment):
        client = self.deployment.home.client(retries=5)
        backups.wait_until_restorable(client, TABLE, moment)
        client.restore_table_to_point_in_time(SourceTableName=TABLE, TargetTableName=target, RestoreDateTime=moment)
        backups.wait_for_table(client, target)
        return by_id(self._scan(self.deployment.home, target))

    def stop(self):
        """Stops the clients, and runs the checkers that need no final state."""
        for consumer in self.consumers.values():
            consumer.stop()
        self.deployment.save_logs(self.output / "logs")
        self.results["panics"] = checkers.panics(self.output / "logs")
        if self.workload:
            self.workload.stop()
            self.results["responses"] = self.workload.crashes + checkers.responses(self.history, self.deployment.endpoints)
            self.results["progress"] = checkers.progress(self.history, self.faults)

    def summary(self):
        lines = [f"Seed {self.options.seed}, {len(self.faults)} faults, {len(self.sizes)} changes of size."]
        if self.history:
            outcomes = Counter(entry["outcome"] for entry in self.history)
            lines.append("Requests: " + ", ".join(f"{count} {outcome}" for outcome, count in outcomes.most_common()) + ".")
            for name, consumer in self.consumers.items():
                lines.append(f"Stream in {name}: {consumer.replay.records} records, of which {consumer.replay.expiries} are expiries.")
            lines += ["", f"{'Time':>6}  {'Fault':18}{'Target':32}{'Hits':>6}  Last failure at a healthy endpoint"]
            for fault, entry in zip(self.faults, checkers.outages(self.history, self.faults), strict=True):
                last = f"began after {entry['begin'] - fault['begin']:.1f} s" if entry else "none"
                lines.append(f"{fault['begin']:6.0f}  {fault['kind']:18}{fault['target']:32}{fault.get('hits', '-'):>6}  {last}")
        lines.append("")
        for name, violations in self.results.items():
            lines.append(f"{name:26}{f'FAILED ({len(violations)})' if violations else 'passed'}")
            lines += [f"    {violation}" for violation in violations[:VIOLATIONS_SHOWN]]
        return "\n".join(lines)


def parse_duration(text):
    if not (match := re.fullmatch(r"(\d+)([smh])", text)):
        raise argparse.ArgumentTypeError("use a duration such as 90s, 10m or 1h")
    return int(match[1]) * {"s": 1, "m": 60, "h": 3600}[match[2]]


def parse_options():
    parser = argparse.ArgumentParser(prog="scripts/chaos", description=__doc__)
    parser.add_argument("--seed", type=int, default=random.randrange(1_000_000), help="seed of the faults [default: random]")
    parser.add_argument("--duration", type=parse_duration, default="10m", help="time of the faults and their pauses [default: 10m]")
    parser.add_argument("--fault", action="append", choices=KINDS, metavar="KIND", help="inject only this kind of fault; repeatable [default: all kinds]")
    parser.add_argument("--threads", type=int, help="reactors per node [default: 3 in one region and 2 in the other]")
    parser.add_argument("--cloud-volume", action="store_true", help="give each node a volume with 1 ms per read, 2 ms per sync and 125 MB per second")
    parser.add_argument("--clients", type=int, default=2, help="clients per node and proxy [default: 2]")
    parser.add_argument("--output", type=Path, help="new directory for the results [default: below ~/.cache/ringkv/chaos]")
    parser.add_argument("--plot-python", default=sys.executable, help=argparse.SUPPRESS)
    options = parser.parse_args()
    options.output = (options.output or CACHE.parent / "chaos" / f"{time.strftime('%Y%m%d-%H%M%S')}-{options.seed}").resolve()
    return options


def main():
    options = parse_options()
    if os.geteuid() != 0:
        sys.exit("A chaos run mounts file systems and creates a network namespace. Run it as root.")
    if options.fault or options.cloud_volume:
        print(f"To repeat these faults, add --seed={options.seed}", flush=True)
    else:
        print(f"To repeat these faults: make chaos SEED={options.seed} DURATION={options.duration}s", flush=True)
    # Without this, SIGTERM would leave processes and mounts behind.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    # The build may need the network, which the namespace lacks.
    checkers.porcupine()
    options.output.mkdir(parents=True)
    work = Path(tempfile.mkdtemp(prefix="work-", dir=options.output))
    with Namespace().entered() as namespace:
        run = Run(options, Deployment(work, namespace, options.threads, options.cloud_volume))
        try:
            run.execute()
        except (Exception, KeyboardInterrupt) as error:  # noqa: BLE001 - reported in the summary
            traceback.print_exc()
            run.results["completion"] = [repr(error)]
        finally:
            try:
                run.stop()
            finally:
                for resource in reversed(list(STARTED)):
                    resource.close()
                run.deployment.close()
                shutil.rmtree(work)

    summary = run.summary()
    (options.output / "summary.txt").write_text(summary + "\n")
    (options.output / "run.json").write_text(json.dumps({"seed": options.seed, "faults": run.faults, "sizes": run.sizes, "results": run.results}, indent=1))
    if run.history:
        subprocess.run((options.plot_python, "-m", "chaos.plot", options.output), check=True)
    print(f"\n{summary}\n", *sorted(options.output.iterdir()), sep="\n")
    return 1 if any(run.results.values()) else 0


if __name__ == "__main__":
    sys.exit(main())
