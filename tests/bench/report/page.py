"""Writes docs/benchmarks.md, its plots and the README's plot from the stored results.

Usage: page.py [ROOT]

Each benchmark has a file in docs/benchmarks/, so the results of separate runs combine into one
page. Every number on the page comes from these files.
"""

import contextlib
import json
import re
import sys
import textwrap
from pathlib import Path

#: The sections of the page, with the benchmarks whose tables they show. `make bench` runs these.
#: A last section has the tables of all other benchmarks that have stored results.
SECTIONS = {
    "More nodes": ["scaling"],
    "Against etcd and PostgreSQL": ["cluster", "mixed", "latency", "postgres"],
    "One node": ["get", "put", "query"],
    "Hot items, indexes and transactions": ["counters", "entries", "returned"],
    "Loading and scanning": ["batch", "scan"],
    "Vector search": ["vectors"],
    "YCSB": ["ycsb", "consistency"],
    "More data than memory": ["large", "volume"],
    "On a cloud volume": ["cloud"],
    "How cost grows": ["nodes", "partitions", "messages"],
    "The cache tier": ["cache", "writeback"],
}
PARTS = [part for parts in SECTIONS.values() for part in parts]
#: The README shows the first plot of each of these benchmarks.
MAIN = ("scaling", "cluster")
README_PLOT = re.compile(r"(?<=<!-- begin: benchmark plot -->\n).*?(?=<!-- end: benchmark)", re.S)
#: The rows of other systems contain one of these names.
RIVALS = ("etcd", "PostgreSQL", "constant handler")
#: From this percentage of CPU steal time, latencies mostly reflect the hypervisor.
STOLEN_PERCENT = 5

TITLE = """\
<!-- `make bench` generates this page. Edit tests/bench/report/page.py instead. -->

# Benchmarks
"""

#: The points of the summary. Each placeholder is the result of the benchmark's first target that
#: contains the text after the colon. A point is left out if its benchmark has no results.
SUMMARY = [
    "**Throughput grows more slowly than the cluster.** With each node limited to a tenth of a core, six "
    "nodes serve {scaling:Strongly consistent gets, 6} times as many strongly consistent gets as three, and "
    "twelve serve {scaling:Strongly consistent gets, 12} times as many. For puts, the factors are "
    "{scaling:Puts, 6} and {scaling:Puts, 12}. Three nodes serve most gets locally, whereas larger clusters "
    "forward most gets to another node.",
    "**Against etcd,** three nodes serve {cluster:Put 1000 B} times as many durable puts of 1 KB, and "
    "{cluster:Read 1000 B} times as many strongly consistent gets. ringkv reads under leases, whereas etcd "
    "confirms reads with a quorum.",
    "**Against PostgreSQL** with two standbys, three nodes serve {postgres:64 connections} times as many puts "
    "from 64 connections, and {postgres:1 connection} times as many from one connection. Only ringkv "
    "authenticates its requests and encrypts its replication.",
    "**Indexes and transactions are slower.** With five global indexes, puts run at {entries:indexes: throughput} "
    "of their usual rate. Transactions run at {entries:items: throughput} of the rate of batches. If 16 clients "
    "change the same item, and each sync takes 2 ms, they commit {counters:Transactions} transactions per second.",
    "**Scans delay other requests.** Beside 32 scans that saturate the machine, the p99 latency of gets is {scan:beside 32 scans} µs.",
]
CAVEAT = """\
[Targets](#targets) shows which results miss the project's goals. All servers shared one small
machine, so the ratios say more than the absolute figures. We have not measured Amazon DynamoDB or
ScyllaDB. Measure your own workload before you decide.
"""

METHOD = """\
## Method

This page has all results of `make bench`, including those that miss their target.
[Building and testing](testing.md#benchmarks) explains how to run it, and
[Performance](architecture/performance.md) explains where the time goes and what limits growth.

Unless a table or a command says otherwise, the measurements follow these rules:

- All servers and the load generator share one machine, and use its loopback interface. Compare the
  servers' CPU time per operation, which includes all replicas, as well as the throughput.
- Every system has its default settings. Each item has three replicas in a cluster, and a write is
  acknowledged only after it is synced to disk.
- A node of a cluster has one reactor for every three cores of the machine, rounded up.
- The load generator has 64 connections. Each sends its next request after it has checked the
  previous response. Latencies are therefore those of a saturated system, and a stall delays only
  the requests that are in flight.
- Every request to ringkv is signed, and the nodes verify the signature.
- Values are random Base64 text, which the nodes' LZ4 cannot compress.
- A number is the median of three runs. A run lasts five seconds, or until a load or a scan is
  complete. Systems that are compared run alternately, and one run of each makes a *round*. A ratio
  in the summary or a target is the median of the rounds' ratios, so it can differ from the quotient
  of two numbers in a table.

The tables use these terms:

- *Server µs* is the CPU time of all servers together, and *client µs* that of the load generator.
  *MiB read* is also the sum of all nodes.
- The *constant handler* is an HTTP server that returns a fixed response of the same size. It shows
  the least that a request can cost.
- *CPU steal* is the share of time in which the hypervisor withheld the machine's cores.
- A *frame* is one [message between nodes](reference/formats.md#frames-between-nodes).
"""

TARGETS = """\
## Targets

These are the project's goals. A ratio carries over to other machines better than an absolute figure
does. The sections below also have measurements without a target.
"""


def paragraph(text):
    return textwrap.fill(text.strip(), 100, break_long_words=False, break_on_hyphens=False) + "\n"


def markdown_table(header, rows, has_numbers=False):
    rule = ["---"] + ["---:" if has_numbers else "---"] * (len(header) - 1)
    return "".join(f"| {' | '.join(row)} |\n" for row in [header, rule, *rows])


def number(value):
    """Formats a number with at least three significant digits, unless it is whole."""
    if value is None:
        return "–"
    digits = 0 if value >= 100 or value == int(value) else 1 if value >= 10 else 2
    return f"{value:,.{digits}f}"


def plot(table, file):
    """Draws a panel of bars for each plotted column of a table."""
    # Imported here, so that the page's tests need no Matplotlib.
    import matplotlib
    from matplotlib.figure import Figure

    # With a fixed salt and no date, the same results give the same file.
    matplotlib.rcParams.update({"svg.hashsalt": "ringkv", "svg.fonttype": "none", "font.size": 9})
    names = [name for name, _ in table["rows"]]
    colors = ["#9aa0a6" if any(r in name for r in RIVALS) else "#1a66c2" for name in names]
    figure = Figure(figsize=(9, 0.9 + 0.3 * len(names)), layout="constrained")
    figure.suptitle(table["title"], fontweight="bold")
    panels = figure.subplots(1, len(table["plotted"]), sharey=True, squeeze=False)[0]
    for panel, column in zip(panels, table["plotted"]):
        values = [dict(cells).get(column) for _, cells in table["rows"]]
        bars = panel.barh(names, [value or 0 for value in values], color=colors)
        panel.bar_label(bars, [number(value) for value in values], padding=3)
        is_higher_better = column.startswith(("Operations per", "Items per", "MB per")) or table["title"].startswith("Requests per")
        panel.set_title(f"{column}\n({'higher' if is_higher_better else 'lower'} is better)", size=9)
        panel.margins(x=0.25)
        panel.set_xticks([])
        panel.spines[["top", "right", "bottom"]].set_visible(False)
    panels[0].invert_yaxis()
    figure.savefig(file, metadata={"Date": None, "Creator": None})


def plots_of(results):
    """Returns the tables that have a plot, by the name of the plot's file."""
    return {
        f"{part}-{index}.svg": table
        for part in PARTS
        for index, table in enumerate(results.get(part, {}).get("tables", []), 1)
        if table["plotted"] and table["rows"]
    }


def results_of(part, results):
    if part not in results:
        yield f"The benchmark `{part}` has no results yet. Run `make bench ONLY={part}`.\n"
        return
    plots = plots_of(results)
    for index, table in enumerate(results[part]["tables"], 1):
        yield f"### {table['title']}\n"
        if (name := f"{part}-{index}.svg") in plots:
            yield f"![Bars for the table below](benchmarks/{name})\n"
        columns = list(dict.fromkeys(column for _, cells in table["rows"] for column, _ in cells))
        rows = [[n, *(number(dict(cells).get(c)) for c in columns)] for n, cells in table["rows"]]
        if rows:
            yield markdown_table(["", *columns], rows, has_numbers=True)
        yield from map(paragraph, table["notes"])
        percent = results[part]["stolen_percent"] or 0
        if percent >= STOLEN_PERCENT and any(column.startswith("p99") for column in columns):
            yield f"CPU steal was {percent}% during this run, so its latencies are unreliable.\n"


def summary(results):
    def result_of(match):
        return next(found for what, found, _ in results[match[1]]["targets"] if match[2] in what)

    points = []
    for point in SUMMARY:
        with contextlib.suppress(KeyError, StopIteration):
            text = re.sub(r"\{(\w+):([^}]*)\}", result_of, point)
            points.append(textwrap.fill(text, 100, initial_indent="- ", subsequent_indent="  ") + "\n")
    if points:
        yield from ("## Summary\n", "".join(points), CAVEAT)


def targets(results):
    rows = [[f"`{part}`", what, found, "Met" if is_met else "**Missed**"] for part, result in results.items() for what, found, is_met in result["targets"]]
    if rows:
        yield TARGETS
        yield markdown_table(["Benchmark", "Target", "Result", "Status"], rows)


def provenance(results):
    if not results:
        return
    yield "## Machines, versions and commands\n"
    for machine in dict.fromkeys(result["machine"] for result in results.values()):
        yield paragraph(f"These benchmarks ran on a machine with {machine}.")
        rows = [
            [
                f"`{result['command']}`",
                result["date"],
                result["commit"],
                ", ".join(result["versions"]),
                f"{result['seconds'] / 60:.1f}",
                stolen(result["stolen_percent"]),
            ]
            for result in results.values()
            if result["machine"] == machine
        ]
        yield markdown_table(["Command", "Date", "Commit", "Versions", "Minutes", "CPU steal"], rows)


def stolen(percent):
    if percent is None:
        return "Unknown"
    return f"{percent}%" + (" (latencies are unreliable)" if percent >= STOLEN_PERCENT else "")


def page(results):
    """Returns the text of the page. `results` has the stored results by benchmark."""
    blocks = [TITLE, *summary(results), METHOD, *targets(results)]
    others = [part for part, result in results.items() if part not in PARTS and result["tables"]]
    for title, parts in (SECTIONS | ({"Other benchmarks": others} if others else {})).items():
        blocks.append(f"## {title}\n")
        blocks += [block for part in parts for block in results_of(part, results)]
    return "\n".join([*blocks, *provenance(results)])


def readme(text, results):
    """Returns the README with the main plots of the benchmarks that have results."""
    plots = plots_of(results)
    names = [name for part in MAIN if (name := f"{part}-1.svg") in plots]
    image = "\n".join(f"![{plots[name]['title']}](docs/benchmarks/{name})\n" for name in names)
    assert README_PLOT.search(text), "README.md lacks the comments around its benchmark plot"
    return README_PLOT.sub(lambda _: image, text)


def load(folder):
    """Returns the stored results, with those of the page's sections first."""
    found = {file.stem: json.loads(file.read_text()) for file in sorted(folder.glob("*.json"))}
    return {part: found[part] for part in PARTS if part in found} | found


def main(root=Path(__file__).resolve().parents[3]):
    root = Path(root)
    folder = root / "docs/benchmarks"
    results = load(folder)
    for old in folder.glob("*.svg"):
        old.unlink()
    for name, table in plots_of(results).items():
        plot(table, folder / name)
    (root / "docs/benchmarks.md").write_text(page(results))
    (root / "README.md").write_text(readme((root / "README.md").read_text(), results))


if __name__ == "__main__":
    main(*sys.argv[1:])
