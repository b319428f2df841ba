"""Plots the samples of a run.

Usage: python -m steady.plot DIRECTORY, in the environment of `scripts/setup plots`.
"""

import json
import sys
from pathlib import Path

from matplotlib.figure import Figure

from .growth import MIB

#: The title and the unit of each resource.
PANELS = {
    "memory": ("Anonymous memory (MiB)", MIB),
    "files": ("Open files and sockets", 1),
    "series": ("Metric series", 1),
    "engine": ("Storage engine (MiB)", MIB),
    "log": ("Raft log (MiB)", MIB),
}


def plot(folder):
    samples = [json.loads(line) for line in (folder / "samples.jsonl").read_text().splitlines()]
    minutes = [sample["seconds"] / 60 for sample in samples]
    figure = Figure(figsize=(12, 6.5), layout="constrained")
    panels = dict(zip((*PANELS, "bucket"), figure.subplots(2, 3, sharex=True).flat, strict=True))
    for resource, (title, unit) in PANELS.items():
        panels[resource].set_title(title)
        for process, resources in samples[0]["processes"].items():
            if resource in resources:
                panels[resource].plot(minutes, [sample["processes"][process][resource] / unit for sample in samples], label=process, linewidth=1)
    panels["engine"].plot(minutes, [sample["retained"] / MIB for sample in samples], "k--", label="stream records, at most", linewidth=1)
    panels["bucket"].plot(minutes, [sample["bucket"] / MIB for sample in samples], "k", linewidth=1)
    panels["bucket"].set_title("Backup location (MiB)")
    for axes in panels.values():
        axes.set(xlim=(0, minutes[-1]), ylim=(0, 1.1 * axes.get_ylim()[1]))
    for resource in ("memory", "engine"):
        panels[resource].legend(frameon=False, fontsize="small")
    figure.supxlabel("Minutes")
    figure.savefig(folder / "plot.png", dpi=100)


if __name__ == "__main__":
    plot(Path(sys.argv[1]))
