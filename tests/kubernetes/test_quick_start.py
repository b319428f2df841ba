"""The Kubernetes quick start, as far as an API server without nodes can run it.

Its `kubectl` commands run as they are written. It must install the same images and chart as
test_smoke.py, which creates and scales a cluster on kind.
"""

import shlex
from pathlib import Path

from harness.markdown import blocks
from kube.kind import ROOT
from kube.operator import CHART, NAMESPACE, RELEASE, images

PAGE = "docs/getting-started/kubernetes.md"
#: These verbs need a running operator or running pods.
NEEDS_PODS = ("wait", "logs", "ringkv", "port-forward")


def commands(page):
    text = "".join(block.text for block in blocks(page) if block.mark == "kubernetes")
    return [shlex.split(line, comments=True) for line in text.splitlines()]


def test_readme_has_only_commands_of_the_page():
    readme = commands("README.md")
    assert readme and [command for command in commands(PAGE) if command in readme] == readme


def test_page_installs_what_the_smoke_test_installs():
    page = commands(PAGE)
    chart = str(CHART.relative_to(ROOT))
    assert ["helm", "install", RELEASE, chart, "-n", NAMESPACE, "--create-namespace", "--wait"] in page
    loaded = [command[3] for command in page if command[:3] == ["kind", "load", "image-archive"]]
    assert loaded == images("~/.cache/ringkv/target/images")[:2]


def test_kubectl_commands_succeed(api_server, namespace):
    # A pod needs its ServiceAccount, which the controller may not have created yet.
    api_server.kubectl("create", "serviceaccount", "default", "-n", namespace, check=False)
    for program, verb, *rest in commands(PAGE):
        if program != "kubectl":
            continue
        if verb == "wait":
            api_server.kubectl("get", rest[0], "-n", namespace)
        elif verb not in NEEDS_PODS:
            arguments = [ROOT / word if Path(word).suffix == ".yaml" else word for word in rest]
            api_server.kubectl(verb, *arguments, "-n", namespace)
