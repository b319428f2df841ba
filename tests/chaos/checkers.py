"""The checkers of a run. Each returns a list of violations, which is empty if the check passes.

`history` is an iterable of the entries that the module of that name describes. `items` maps the
`id` of each item to the item.
"""

import bisect
import json
import subprocess
import time
import tempfile
from collections import Counter
from pathlib import Path

from harness.suites import cached, run_build_step

from .history import ERRORS
from .workload import BANK_TOTAL, BANKS, WEIGHTS, accounts, number_in

#: A request through a healthy endpoint must succeed if it begins this long after a fault did.
PROGRESS_SECONDS = 5
#: Packet loss is random, so a node needs more probes to be sure of it.
PACKET_LOSS_PROGRESS_SECONDS = 20
#: The time that Porcupine gets for one register.
PORCUPINE_TIMEOUT = "60s"
#: A systematic error would otherwise fill the memory with violations.
VIOLATIONS_MAX = 100


# Registers


def porcupine():
    source = Path(__file__).with_name("porcupine")
    folder = cached("porcupine", source.iterdir(), lambda staging: run_build_step("go", "build", "-buildvcs=false", "-o", staging, ".", cwd=source))
    return folder / "porcupine"


def linearizability(history, items, folder, timeout=PORCUPINE_TIMEOUT):
    """Checks each register, with its value in `items` as a last read. A timeout is a violation.

    `folder` receives a visualization of each register that is not linearizable.
    """
    with tempfile.TemporaryFile("w+") as operations:
        names, end = set(), 0
        for entry in history:
            if entry["kind"] in ("read", "write", "cas"):
                names.add(entry["key"])
                end = max(end, entry["end"])
                # A failed write is left out, so a read of its value is a violation.
                if entry["outcome"] not in (ERRORS if entry["kind"] == "read" else ("failed",)):
                    print(json.dumps(entry), file=operations)
        for name in names:
            last = {"key": name, "kind": "read", "outcome": "ok", "begin": end + 1, "end": end + 2, "found": number_in(items.get(name), "v")}
            print(json.dumps(last), file=operations)
        operations.seek(0)
        return subprocess.check_output((porcupine(), timeout, folder), stdin=operations, text=True).splitlines()


# Transactions


def _balances(when, balances):
    if sum(balances.values()) == BANK_TOTAL and min(balances.values()) >= 0:
        return []
    return [f"{when}, the balances are negative or do not add up to {BANK_TOTAL}: {balances}"]


def banks(items, region):
    """Checks the banks of one region in a copy of the table."""
    all_balances = [{name: number_in(items.get(name), "balance") for name in accounts(region, bank)} for bank in range(BANKS)]
    return [violation for balances in all_balances for violation in _balances("in the table", balances)]


def transactions(history, items, regions):
    """Every audit saw its bank's total, and each acknowledged transfer was applied exactly once."""
    violations, counts = [violation for region in regions for violation in banks(items, region)], Counter()
    for entry in history:
        if entry["kind"] == "audit" and entry["outcome"] == "ok":
            violations += _balances(f"at {entry['begin']:.3f} s", entry["balances"])
        elif entry["kind"] == "transfer":
            counts[entry["key"], entry["outcome"]] += 1
    for tally in sorted({tally for tally, _ in counts}):
        applied, acknowledged, unknown = number_in(items.get(tally), "transfers"), counts[tally, "ok"], counts[tally, "unknown"]
        if not acknowledged <= applied <= acknowledged + unknown:
            violations.append(f"{tally} has {applied} transfers, but {acknowledged} were acknowledged and {unknown} are unknown")
    return violations


# Copies of the table


def equality(items, copy):
    return [f"{name} is {copy.get(name)}, but {items.get(name)} in the table" for name in sorted({*items, *copy}) if items.get(name) != copy.get(name)]


def index(items, entries):
    """`entries` is a list, because an item with a stale entry is in the index twice."""
    counts = Counter(entry["id"]["S"] for entry in entries)
    repeated = [f"{name} is in the index {count} times" for name, count in counts.items() if count > 1]
    return repeated + equality({name: item for name, item in items.items() if "shelf" in item}, {entry["id"]["S"]: entry for entry in entries})


class Replay:
    """Rebuilds the table from its stream, and checks each record on the way.

    A record whose old image is not the previous new image shows that one was lost, repeated or
    reordered, even if later records hide that from the final state.
    """

    def __init__(self):
        self.items, self.records, self.expiries = {}, 0, 0
        self.gaps, self.early_expiries = [], []

    def apply(self, record):
        change = record["dynamodb"]
        name, old = change["Keys"]["id"]["S"], change.get("OldImage")
        self.records += 1
        if old != self.items.get(name) and len(self.gaps) < VIOLATIONS_MAX:
            self.gaps.append(f"record {change['SequenceNumber']} of {name} replaces {old}, but the stream had {self.items.get(name)}")
        if record["eventName"] != "REMOVE":
            self.items[name] = change["NewImage"]
            return
        self.items.pop(name, None)
        # Clients delete only documents, so TTL has deleted any other item.
        if old and ("userIdentity" in record or not name.startswith("document-")):
            self.expiries += 1
            # The record's own time is wrong if the nodes have followed a step of their clocks.
            deleted = min(change["ApproximateCreationDateTime"], time.time())
            if "expires" not in old or number_in(old, "expires") > deleted:
                self.early_expiries.append(f"{old} was deleted at {deleted}")


# TTL


def expired(items, now):
    return [name for name, item in items.items() if "expires" in item and number_in(item, "expires") < now]


def ttl(history, items, now):
    """The acknowledged leases that last beyond the time `now` exist, and no expired item does."""
    leases = (entry for entry in history if entry["kind"] in ("lease", "extend") and entry["outcome"] == "ok")
    lost = [entry for entry in leases if entry["expires"] > now and number_in(items.get(entry["key"]), "expires") < entry["expires"]]
    violations = [f"{entry['key']} lasts until {entry['expires']}, but is {items.get(entry['key'])}" for entry in lost]
    return violations + [f"{name} has expired, but still exists" for name in expired(items, now)]


# Availability


def outages(history, faults):
    """Returns for each fault its last request that failed at a healthy endpoint, or None.

    A request belongs to the fault during which it began. It has failed if it timed out too.
    """
    begins, last = [fault["begin"] for fault in faults], [None] * len(faults)
    for entry in history:
        if entry["outcome"] in ERRORS and (n := bisect.bisect_right(begins, entry["begin"]) - 1) >= 0:
            is_due = entry["begin"] < faults[n]["end"] and entry["endpoint"] not in faults[n]["sick"]
            if is_due and (not last[n] or entry["begin"] > last[n]["begin"]):
                last[n] = entry
    return last


def progress_limit(fault):
    """The seconds that the cluster has to adapt to a fault."""
    return PACKET_LOSS_PROGRESS_SECONDS if fault["kind"] == "packet loss" else PROGRESS_SECONDS


def progress(history, faults):
    """During each fault, healthy endpoints stop failing within its `progress_limit`."""
    return [
        f"{fault['kind']} of {fault['target']} at {fault['begin']:.0f} s: {entry['kind']} through {entry['endpoint']} "
        f"began {entry['begin'] - fault['begin']:.1f} s later and failed with {entry['error']}"
        for fault, entry in zip(faults, outages(history, faults), strict=True)
        if entry and entry["begin"] - fault["begin"] > progress_limit(fault)
    ]


def responses(history, endpoints):
    """Every kind of request and every endpoint has succeeded, and no valid request was invalid.

    Without this check, a workload that does nothing would pass all others.
    """
    missing, invalid = {*WEIGHTS, *endpoints}, set()
    for entry in history:
        if entry["outcome"] == "ok":
            missing -= {entry["kind"], entry["endpoint"]}
        elif (error := entry.get("error", "")).startswith("4") and "Throttling" not in error:
            invalid.add(f"{entry['kind']} failed with {error}")
    return [f"{name} never succeeded" for name in sorted(missing)] + sorted(invalid)


def panics(folder):
    """No log below `folder` reports a panic, which a restart would hide from the other checkers."""
    violations = []
    for path in sorted(folder.glob("*/*")):
        with open(path, encoding="utf-8", errors="replace") as log:
            violations += [f"{path}: {line.strip()}" for line in log if "panicked" in line]
    return violations
