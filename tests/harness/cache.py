"""The proxies of a local cluster's cache. `Cluster` accepts their names like those of nodes."""

import json
import re
import urllib.request

from .cluster import CACHE, NAME, Cluster
from .metrics import scrape
from .wait import eventually


def proxy_name(number):
    return f"{CACHE}-{number}"


def document(kind, name, spec):
    """Returns a further document of the manifest, for an object of the cluster."""
    found = {"apiVersion": "ringkv.dev/v1alpha1", "kind": kind, "metadata": {"name": name}, "spec": {"clusterName": NAME} | spec}
    return f"---\n{json.dumps(found)}\n"


def cache_document(**spec):
    """By default, one proxy caches all tables."""
    return document("KvCache", CACHE, {"replicas": 1, "memory": "64Mi", "tables": [{"name": "*"}]} | spec)


def declare(rides, cluster=None, more="", **spec):
    """Writes a manifest with a cache. `cluster` adds fields to the cluster's spec."""
    rides.write(f"spec: {json.dumps({'nodes': len(rides.names)} | (cluster or {}))}\n{cache_document(**spec)}{more}")


def wait_for_proxy(rides, number=1, other_than=None):
    """Waits until a proxy is ready with a PID other than `other_than`, and returns its name."""
    name = proxy_name(number)

    def is_ready():
        if not rides.is_running(name) or rides.pid(name) == other_than:
            return False
        try:
            urllib.request.urlopen(f"http://{rides.config(name)['listen']['metrics']}/readyz", timeout=10).close()
        except OSError:
            return False
        return True

    eventually(f"{name} to be ready", is_ready)
    return name


def start(rides, cluster=None, more="", **spec):
    """Starts a cluster with a cache, and returns the names of the proxies."""
    declare(rides, cluster, more, **spec)
    rides.start()
    return [wait_for_proxy(rides, number + 1) for number in range(spec.get("replicas", 1))]


def served(response):
    """Returns `hit`, `miss` or `bypass` for a response of boto3."""
    return response["ResponseMetadata"]["HTTPHeaders"]["x-ringkv-cache"]


def until_hit(read):
    """Repeats a read until it is a hit, and returns that response."""

    def check():
        response = read()
        return served(response) == "hit" and response

    return eventually("a hit", check, 30)


def metric(rides, name, family, **labels):
    """Returns the sum of the series with these labels that a proxy or a node exports."""
    series = re.findall(rf"^{family}(\{{.*\}})? (\S+)$", scrape(rides, name), re.M)
    return sum(float(value) for found, value in series if all(f'{key}="{wanted}"' in found for key, wanted in labels.items()))


class Proxied:
    """A proxy in front of one node, with the interface of `Dev`."""

    def __init__(self, root):
        self.cluster = Cluster(root, nodes=1)
        (self.name,) = start(self.cluster, {"capacity": {"enforce": "None"}})
        self.url = self.cluster.url(self.name)
        self.address = self.url.removeprefix("http://")

    def client(self, **options):
        return self.cluster.client(self.name, **options)

    def kill(self):
        self.cluster.close()
