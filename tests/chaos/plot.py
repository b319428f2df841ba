"""Plots the latency and the errors of a run against its faults.

Usage: python -m chaos.plot DIRECTORY, in the environment of `scripts/setup plots`.
"""

import bisect
import json
import sys
from array import array
from collections import Counter, defaultdict
from pathlib import Path

from matplotlib.figure import Figure

from . import history

HEALTHY, SICK = "healthy endpoints", "sick endpoints"


def aggregate(entries, faults):
    """Returns the latencies at healthy endpoints and the errors, by the second of the request."""
    begins = [fault["begin"] for fault in faults]
    latencies, errors = defaultdict(lambda: array("f")), {HEALTHY: Counter(), SICK: Counter()}
    for entry in entries:
        # An endpoint counts as sick until the next fault, because it needs time to restart.
        latest = bisect.bisect_right(begins, entry["end"]) - 1
        group = SICK if latest >= 0 and entry["endpoint"] in faults[latest]["sick"] else HEALTHY
        if group == HEALTHY:
            latencies[int(entry["begin"])].append(1000 * (entry["end"] - entry["begin"]))
        if entry["outcome"] in history.ERRORS:
            errors[group][int(entry["begin"])] += 1
    return latencies, errors


def plot(folder):
    run = json.loads((folder / "run.json").read_text())
    latencies, errors = aggregate(history.read(folder / "history.jsonl"), run["faults"])
    seconds = range(max(latencies, default=0) + 1)
    middles = [second + 0.5 for second in seconds]
    figure = Figure(figsize=(max(12, len(seconds) / 60), 8), layout="constrained")
    timeline, latency, failures = figure.subplots(3, sharex=True, height_ratios=(3, 3, 2))

    kinds = sorted({fault["kind"] for fault in run["faults"]})
    for fault in run["faults"]:
        timeline.barh(kinds.index(fault["kind"]), fault["end"] - fault["begin"], left=fault["begin"], color="dimgray")
        for axes in (timeline, latency, failures):
            axes.axvspan(fault["begin"], fault["end"], color="0.92", linewidth=0, zorder=0)
    timeline.set_yticks(range(len(kinds)), kinds)
    for size in run["sizes"]:
        timeline.axvline(size["time"], color="tab:green", linestyle=":")
        timeline.text(size["time"], 1.01, f"{size['nodes']} nodes", color="tab:green", size=8, transform=timeline.get_xaxis_transform())

    for label, share in (("maximum", 1), ("p90", 0.9), ("median", 0.5)):
        values = [sorted(latencies[second]) or [float("nan")] for second in seconds]
        latency.plot(middles, [found[round(share * (len(found) - 1))] for found in values], label=label, linewidth=1)
    latency.set(yscale="log", ylabel=f"Latency at {HEALTHY} (ms)")
    for group, color in ((SICK, "darkgray"), (HEALTHY, "tab:red")):
        failures.fill_between(middles, [errors[group][second] for second in seconds], step="mid", color=color, linewidth=0, label=group)
    failures.set_yscale("symlog", linthresh=2)
    failures.set(ylabel="Errors per second", xlabel="Seconds", xlim=(0, len(seconds)), ylim=(0, None))
    for axes in (latency, failures):
        axes.legend(loc="upper left", bbox_to_anchor=(1, 1), frameon=False)

    failed = [name for name, violations in run["results"].items() if violations]
    figure.suptitle(f"Seed {run['seed']}: " + (f"failed ({', '.join(failed)})" if failed else "passed"))
    figure.savefig(folder / "plot.png", dpi=110)


if __name__ == "__main__":
    plot(Path(sys.argv[1]))
