"""Local clusters that are paired as separate regions, with a delaying proxy on each link."""

import http.client
import json
import random
import re
import threading

from .binaries import binary, system
from .client import ApiError, RawClient
from .cluster import Cluster
from .metrics import scrape
from .proxy import Proxy
from .wait import eventually

NAMES = ("us-east-1", "eu-west-1", "us-west-2")
#: The delay of a link in each direction, in seconds.
DELAY = 0.1
FAILURES = (ApiError, OSError, http.client.HTTPException)


class Region(Cluster):
    """A cluster with its own operator, CA and region name. `peers` has an endpoint by name.

    `documents` has the further documents of the manifest, such as that of a cache.
    """

    def __init__(self, root, name, nodes):
        (root / name).mkdir()
        super().__init__(root / name, nodes)
        self.name, self.peers, self.documents = name, {}, ""
        self.configure()

    def configure(self, regions=None, **spec):
        """Writes the manifest. `regions` and `spec` add fields to `spec.regions` and `spec`."""
        peers = [{"name": name, "endpoint": endpoint, "secretName": name} for name, endpoint in self.peers.items()]
        regions = {"name": self.name, "peers": peers} | (regions or {})
        self.write("spec: " + json.dumps({"nodes": len(self.names), "regions": regions} | spec) + "\n" + self.documents)

    def regions(self, *arguments):
        """Runs `kv-operator local regions`, and returns its output."""
        return system(binary("kv-operator"), "local", "regions", *arguments, "--dir", self.dir)

    def trust(self, name, secret):
        """Stores the exported Secret of the peer `name`."""
        self.store_secret(name, secret)

    def listeners(self):
        """Returns the addresses on which the nodes accept other regions."""
        return [self.config(name)["listen"]["regions"] for name in self.names]

    def client(self, name=None, **options):
        """Returns a boto3 client that signs for this region by default."""
        return super().client(name, **{"region": self.name} | options)

    def peer(self, name):
        """Returns the entry of a peer in the cluster's status, or an empty one."""
        return next((peer for peer in self.status().get("regions", []) if peer["name"] == name), {})

    def wait_for_peer(self, name, state="Up", seconds=90):
        eventually(lambda: f"{name} is {state} for {self.name}: {self.peer(name)}", lambda: self.peer(name).get("state") == state, seconds, every=0.5)

    def metric(self, name, peer=None):
        """Returns the values of a metric on all nodes, optionally only those of one peer."""
        text = "".join(scrape(self, node) for node in self.names)
        samples = re.findall(rf"^{name}(\{{.*\}})? (\S+)$", text, re.M)
        return [float(value) for labels, value in samples if peer is None or f'peer="{peer}"' in labels]

    def describe(self, table):
        return self.client().describe_table(TableName=table)["Table"]

    def replicas(self, table):
        """Returns the status of each other replica of a table, by region."""
        return {replica["RegionName"]: replica["ReplicaStatus"] for replica in self.describe(table).get("Replicas", [])}

    def change_replica(self, table, action, region):
        return self.client().update_table(TableName=table, ReplicaUpdates=[{action: {"RegionName": region}}])["TableDescription"]

    def items(self, table, **parameters):
        """Returns all items of a table or an index by `id`."""
        client, items = RawClient(self.url(self.names[0])), {}
        parameters.setdefault("ConsistentRead", "IndexName" not in parameters)
        try:
            while True:
                page = client.call("Scan", TableName=table, **parameters)
                items |= {item["id"]["S"]: item for item in page["Items"]}
                if "LastEvaluatedKey" not in page:
                    return items
                parameters["ExclusiveStartKey"] = page["LastEvaluatedKey"]
        finally:
            client.close()

    def logs(self):
        return {f"{self.name} {name}": text for name, text in super().logs().items()}


class World:
    """Running regions that all trust each other. Iterating yields the regions.

    `prepare` is called with each region before it starts.
    """

    def __init__(self, root, count=2, nodes=3, pair=True, disk_mebibytes=None, prepare=None):
        self.all = [Region(root, name, nodes) for name in NAMES[:count]]
        for region in self:
            if prepare:
                prepare(region)
            if disk_mebibytes:
                region.mount_disks(disk_mebibytes)
            region.start(wait=False)
        for region in self:
            region.wait_ready(120)
        self.links = {(near.name, far.name): Proxy(far.listeners, DELAY) for near, far in self.pairs()}
        for near, far in self.pairs():
            near.peers[far.name] = self.links[near.name, far.name].address
        if pair:
            self.pair()

    def __iter__(self):
        return iter(self.all)

    def pairs(self):
        return [(near, far) for near in self for far in self if near is not far]

    def pair(self):
        for near, far in self.pairs():
            near.trust(far.name, far.regions("export"))
        for region in self:
            region.configure()
        for near, far in self.pairs():
            near.wait_for_peer(far.name)

    def cut(self, one, other):
        for link in self.links[one.name, other.name], self.links[other.name, one.name]:
            link.cut()

    def heal(self):
        for link in self.links.values():
            link.heal()


def add_replica(table, source, target):
    """Adds a replica, and waits until both regions describe all replicas as active."""
    source.change_replica(table, "Create", target.name)

    def is_active():
        if source.replicas(table).get(target.name) != "ACTIVE":
            return False
        return all(region.describe(table)["TableStatus"] == "ACTIVE" and set(region.replicas(table).values()) == {"ACTIVE"} for region in (source, target))

    eventually(lambda: f"the replica in {target.name} is active: {source.replicas(table)}", is_active, 180, every=0.3)


def wait_until_identical(regions, table, seconds=120, **parameters):
    """Waits until all regions return the same items, and returns those items."""
    last = []

    def are_identical():
        try:
            last[:] = [region.items(table, **parameters) for region in regions]
        except FAILURES as error:
            last[:] = [{"error": repr(error)}, {}]
        return all(items == last[0] for items in last)

    def differences():
        keys = sorted(key for key in set().union(*last) if any(items.get(key) != last[0].get(key) for items in last))
        return f"identical items; {len(keys)} differ, such as {[[items.get(key) for items in last] for key in keys[:3]]}"

    eventually(differences, are_identical, seconds, every=0.3)
    return last[0]


class Rivals:
    """Puts, updates, deletes and transactions on the same few items, from one thread per region.

    A put writes the same tag to `a` and `b`, and so does an update. An item whose attributes differ
    has been merged from two versions.
    """

    def __init__(self, regions, table, seed, keys=20):
        self.table, self.seed, self.keys = table, seed, [f"rival-{n}" for n in range(keys)]
        self.acked, self.stopping = {region.name: 0 for region in regions}, threading.Event()
        self.threads = [threading.Thread(target=self._write, args=(region,), daemon=True) for region in regions]
        for thread in self.threads:
            thread.start()

    def stop(self):
        self.stopping.set()
        for thread in self.threads:
            thread.join()
        assert all(self.acked.values()), self.acked

    def check(self, items):
        mixed = [item for key in self.keys if (item := items.get(key)) and item["a"] != item["b"]]
        assert not mixed, mixed

    def _request(self, rng, tag):
        first, second = ({"id": {"S": key}} for key in rng.sample(self.keys, 2))
        value = {"S": tag}
        put = {"TableName": self.table, "Item": first | {"a": value, "b": value}}
        delete = {"TableName": self.table, "Key": second}
        update = delete | {"UpdateExpression": "SET a = :v, b = :v", "ExpressionAttributeValues": {":v": value}}
        transaction = {"TransactItems": [{"Put": put}, rng.choice([{"Delete": delete}, {"Update": update}])]}
        return rng.choice([("PutItem", put), ("UpdateItem", update), ("DeleteItem", delete), ("TransactWriteItems", transaction)])

    def _write(self, region):
        rng, urls = random.Random(f"{self.seed} {region.name}"), region.urls()
        client = RawClient(urls[0], 4)
        while not self.stopping.wait(0.02):
            operation, parameters = self._request(rng, f"{region.name} {rng.random()}")
            try:
                client.call(operation, **parameters)
                self.acked[region.name] += 1
            except FAILURES:
                client.close()
                client = RawClient(rng.choice(urls), 4)
        client.close()
