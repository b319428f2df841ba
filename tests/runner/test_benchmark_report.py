"""The benchmark report shows the stored results, all of them and nothing else."""

import re
import sys

from tiers import ROOT

sys.path.append(str(ROOT / "tests/bench/report"))
import page  # noqa: E402


def result(machine, rows, targets=()):
    return {
        "tables": [{"title": "Title", "plotted": ["Rate"], "rows": rows, "notes": ["A note."]}],
        "targets": targets,
        "stolen_percent": 7,
        "command": f"run on {machine}",
        "commit": "abc",
        "date": "2030-01-01",
        "machine": machine,
        "seconds": 90,
        "versions": ["ringkv 1"],
    }


def test_the_page_and_the_readme_match_the_stored_results():
    results, readme = page.load(ROOT / "docs/benchmarks"), (ROOT / "README.md").read_text()
    advice = "run `make bench ONLY=report`"
    assert (ROOT / "docs/benchmarks.md").read_text() == page.page(results), advice
    assert readme == page.readme(readme, results), advice


def test_make_bench_runs_the_benchmarks_of_the_page():
    parts = re.search(r"^reported=\((.*?)\)$", (ROOT / "scripts/bench").read_text(), re.M | re.S)[1]
    assert parts.split() == page.PARTS


def test_the_script_and_the_driver_know_the_same_benchmarks():
    lists = re.findall(r"^(?:reported|operations)=\((.*?)\)$", (ROOT / "scripts/bench").read_text(), re.M | re.S)
    driver = (ROOT / "tests/bench/src/main.rs").read_text()
    parts = [part.lower() for part in re.findall(r"Part::(\w+) =>", driver)]
    assert sorted(" ".join(lists).split()) == sorted(parts)


def test_the_page_shows_measurements_without_a_target():
    results = {"cache": result("one", [["hits", [["Rate", 1.0]]]])}
    assert "| hits | 1 |" in page.page(results) and "## Other benchmarks" not in page.page(results)
    results["recovery"] = result("one", [["pause", [["Rate", 2.0]]]])
    assert "| pause | 2 |" in page.page(results).partition("## Other benchmarks")[2]


def test_separate_runs_combine_into_one_page():
    rows = [["ours", [["Rate", 1234.5], ["Time", 1.234]]], ["etcd", [["Rate", 2000.0]]]]
    results = {
        "cluster": result("one", rows, [["Faster", "0.62", False]]),
        "recovery": result("two", rows[:1], [["Recovers", "1 s", True]]),
    }
    text = page.page(results)
    assert "| ours | 1,234 | 1.23 |\n| etcd | 2,000 | – |\n" in text
    assert "| Faster | 0.62 | **Missed** |" in text and "| Recovers | 1 s | Met |" in text
    assert "`get` has no results yet" in text and "`cluster` has no results" not in text
    assert re.search("with one.*run on one.*unreliable.*with two.*run on two", text, re.S)
    assert list(page.plots_of(results)) == ["cluster-1.svg"] and "(benchmarks/cluster-1.svg)" in text
    readme = page.readme((ROOT / "README.md").read_text(), results)
    assert "(docs/benchmarks/cluster-1.svg)" in readme
    assert "cluster-1.svg" not in page.readme(readme, {})


def test_the_summary_quotes_the_stored_results():
    found = [["Put, 64 connections", "1.25", True], ["Put, 1 connection", "0.75", False]]
    summary = " ".join(page.page({"postgres": result("one", [], found)}).partition("## Method")[0].split())
    assert "1.25 times as many puts from 64 connections, and 0.75 times" in summary
    assert "etcd" not in summary
