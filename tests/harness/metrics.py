"""The metrics that the chart's alerts and dashboards query, and those that nodes export."""

import json
import re
import urllib.request

import promql_parser
import yaml

from .binaries import REPOSITORY

CHART = REPOSITORY / "charts/ringkv"
#: A variable that Grafana substitutes.
WINDOW = "$__rate_interval"


def alerts():
    """Returns (group name, rule) for every alert in the chart."""
    files = sorted((CHART / "files/rules").glob("*.yaml"))
    return [(group["name"], rule) for path in files for group in yaml.safe_load(path.read_text())["groups"] for rule in group["rules"]]


def dashboards():
    """Returns the chart's dashboards by file name."""
    return {path.name: json.loads(path.read_text()) for path in sorted((CHART / "files/dashboards").glob("*.json"))}


def expressions():
    """Returns (location, PromQL expression) for every alert and every panel."""
    found = [(rule["alert"], rule["expr"]) for _, rule in alerts()]
    for name, dashboard in dashboards().items():
        for panel in dashboard["panels"]:
            found += [(f"{name}: {panel['title']}", target["expr"]) for target in panel.get("targets", [])]
    return found


def parse_promql(expression):
    """Returns the syntax tree of an expression. Raises `ValueError` if it is invalid."""
    return promql_parser.parse(expression.replace(WINDOW, "5m"))


def children(tree):
    """Returns the direct subexpressions of a syntax tree."""
    found = [getattr(tree, name) for name in ("lhs", "rhs", "expr", "vector_selector") if hasattr(tree, name)]
    return found + list(getattr(tree, "args", []))


def grouping_labels(tree):
    """Returns the labels that an aggregation groups by. The set is empty for other nodes."""
    modifier = getattr(tree, "modifier", None) if isinstance(tree, promql_parser.AggregateExpr) else None
    return set(modifier.labels) if modifier else set()


def selectors(expression):
    """Returns (metric, labels that it is matched or grouped by) for each selector."""

    def walk(tree, by):
        if isinstance(tree, promql_parser.VectorSelector):
            return [(tree.name, by | {matcher.name for matcher in tree.matchers.matchers})]
        return [found for child in children(tree) for found in walk(child, by | grouping_labels(tree))]

    return walk(parse_promql(expression), set())


def groupings(expression):
    """Returns all labels that any aggregation in the expression groups by."""

    def walk(tree):
        return grouping_labels(tree).union(*map(walk, children(tree)))

    return walk(parse_promql(expression))


def family(metric):
    """Returns a metric's name as in its HELP and TYPE lines, without the suffix of its type."""
    return re.sub(r"_(total|bucket|sum|count)$", "", metric)


def parse_openmetrics(text):
    """Parses OpenMetrics text. Returns the type and the label names, each by metric family."""
    kinds = dict(re.findall(r"^# TYPE (\S+) (\S+)$", text, re.M))
    labels = {}
    for name, label_text in re.findall(r"^([a-z]\w*)(?:\{(.*)\})? \S+", text, re.M):
        labels.setdefault(family(name), set()).update(re.findall(r'(\w+)="', label_text))
    return kinds, labels


def scrape(rides, name):
    """Returns the OpenMetrics text that a node of the cluster exports."""
    with urllib.request.urlopen(f"http://{rides.config(name)['listen']['metrics']}/metrics", timeout=10) as response:
        return response.read().decode()
