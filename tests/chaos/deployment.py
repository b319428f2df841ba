"""Two regions and a proxy as real processes, on file systems that can lose power."""

import contextlib
import functools
import os
import shutil
import signal
import time

from harness import cache
from harness.disk import Disk
from harness.faults import CLOUD, READS, SYNCS, Faults
from harness.process import is_alive
from harness.regions import World
from harness.shim import Clocks
from harness.wait import eventually

from .schedule import NODES

#: The images are sparse. A region's own file system also holds the nodes that scaling adds.
NODE_MEBIBYTES, REGION_MEBIBYTES = 2048, 6144
#: The reactors per node in the home region and in the remote one.
THREADS = (3, 2)
SLOW_SYNC_MILLISECONDS = 300
LOSS_PERCENT = 20
SETTLE_SECONDS = 180
PROXY = cache.proxy_name(1)


def endpoint_name(region, name):
    return f"{region.name}/{name}"


class Deployment:
    """Create it inside the namespace. `threads` replaces the reactors per node of both regions."""

    def __init__(self, root, namespace, threads=None, cloud_volume=False):
        self.root, self.namespace, self.threads, self.cloud_volume = root, namespace, threads, cloud_volume
        self.faults, self.clocks, self.region_disks, self.regions, self.size = {}, {}, {}, {}, NODES

    def start(self):
        (self.root / "backups").mkdir()
        self.world = World(self.root, nodes=NODES, prepare=self._prepare)
        self.home, self.remote = self.world
        for (_, far), link in self.world.links.items():
            # The nodes' configurations cannot be read during a power cut.
            link.targets = self.regions[far].listeners().copy
        self.home.documents = cache.cache_document()
        self.scale(NODES)
        self.home.wait_for_condition("BackupReady", "True")
        cache.wait_for_proxy(self.home)
        #: The region and the URL of each node and proxy that clients use. Scaling removes none.
        self.endpoints = {endpoint_name(region, name): (region.name, region.url(name)) for region in self.world for name in region.names}
        self.endpoints[endpoint_name(self.home, PROXY)] = self.home.name, self.home.url(PROXY)
        # The harness does not sync the Secrets and the mount points that it has created.
        for region in self.world:
            for disk in (self.region_disks[region.name], *region.disks.values()):
                disk.sync()

    def _prepare(self, region):
        region.set_threads(self.threads or THREADS[len(self.regions)])
        self.regions[region.name] = region
        self.faults[region.name] = Faults(region, self.namespace, network=len(self.regions))
        if self.cloud_volume:
            self.faults[region.name].set_volumes(CLOUD)
        self.clocks[region.name] = Clocks(region.root, region.node_binary)
        region.node_binary = self.clocks[region.name].node
        self.region_disks[region.name] = Disk(region.dir, region.root / "region.ext4", REGION_MEBIBYTES)
        region.mount_disks(NODE_MEBIBYTES)

    def scale(self, size):
        """Changes the size of the home region without waiting."""
        self.size = size
        backup = {"location": {"url": f"file://{self.root / 'backups'}"}, "interval": "5s"}
        self.home.configure(nodes=size, backup=backup, storage={"policy": "Delete"}, drainSeconds=1)

    def states(self, region):
        return {node["name"]: node["state"] for node in region.status().get("nodes", [])}

    def first_nodes_are_up(self):
        return all(self.states(region).items() >= {(name, "Up") for name in region.names} for region in self.world)

    def settle(self):
        """Waits until scaling has ended and all nodes are up."""

        def is_settled():
            return list(self.states(self.home).values()) == ["Up"] * self.size and self.home.condition("Progressing")[0] == "False"

        eventually(lambda: f"{self.size} nodes in {self.home.status()}", is_settled, SETTLE_SECONDS, every=0.5)
        for region in self.world:
            region.wait_ready()

    @contextlib.contextmanager
    def inject(self, fault):
        """Injects a fault for the length of a block, and yields its description.

        `sick` lists the endpoints that need not serve. After the block, `hits` has the number of
        disk calls or packets that the fault has affected, if it can count them. `delay` is the
        number of seconds that passed between the injection and the start of the fault.
        """
        region, faults = self.regions[fault.region], self.faults[fault.region]
        node, other = self._node(region, fault.node), region.names[fault.other]
        target, sick, count, restore, delay = node, [node], None, None, 0
        match fault.kind:
            case "kill":
                region.kill_node(node)
            case "kill proxy":
                target, sick = PROXY, [PROXY]
                region.kill_node(PROXY)
            case "freeze":
                faults.freeze(node)
            case "starve":
                faults.starve(node)
            case "power cut":
                restore = self._cut_power(region, [region.disks[node]], lambda: region.kill_node(node))
            case "region power cut":
                target, sick = "all", [*region.names, PROXY]
                restore = self._cut_power(region, [self.region_disks[region.name], *region.disks.values()], region.kill_all)
            case "slow syncs":
                count = self._call_counter(faults, node, SYNCS)
                faults.slow_syncs(node, SLOW_SYNC_MILLISECONDS)
            case "stalled syncs":
                count = self._call_counter(faults, node, SYNCS)
                faults.stall_syncs(node)
            case "stalled reads":
                count = self._call_counter(faults, node, READS)
                faults.stall_reads(node)
                # Most reads hit a cache. Until one reaches the disk, neither the node nor a client
                # can notice the stall, so the fault starts with that read.
                delay = self._wait_for_hit(count, fault.seconds)
                if not count():
                    faults.heal()
            case "bad sector":
                start = time.monotonic()
                target, sick = self._break_sector(region), []
                delay = time.monotonic() - start
            case "one clock" | "most clocks" | "all clocks":
                nodes = [node, *(name for name in self.states(region) if name != node)]
                stepped = {"one clock": [node], "most clocks": nodes[: len(nodes) // 2 + 1], "all clocks": [*nodes, PROXY]}[fault.kind]
                target, sick = f"{node if len(stepped) == 1 else len(stepped)} by {fault.step:+} s", []
                restore = functools.partial(self.clocks[region.name].set_ahead, stepped, 0)
                self.clocks[region.name].set_ahead(stepped, fault.step)
            case "broken link" | "one-way link":
                target, sick, count = f"{node} to {other}", [], self.namespace.dropped
                (faults.cut if fault.kind == "broken link" else faults.cut_one_way)(node, other)
            case "packet loss":
                count = self.namespace.dropped
                faults.lose_packets(node, LOSS_PERCENT)
            case "isolation":
                count = self.namespace.dropped
                faults.isolate(node)
            case "region link":
                target, sick, restore = "all", [], self.world.heal
                self.world.cut(*self.world)
            case _:
                raise ValueError(f"unknown fault: {fault.kind}")
        description = {"kind": fault.kind, "target": endpoint_name(region, target), "sick": [endpoint_name(region, name) for name in sick]}
        description["delay"] = delay
        yield description
        if count:
            description["hits"] = count()
        if fault.kind == "bad sector":
            self._wait_until_replaced(region, target)
        faults.heal()
        if restore:
            restore()

    def _node(self, region, position):
        if position < NODES:
            return region.names[position]
        added = [path.name for path in (region.dir / "nodes").iterdir() if path.name not in region.names and region.is_running(path.name)]
        return max(added, key=lambda name: int(name.rpartition("-")[2]), default=region.names[-1])

    def _break_sector(self, region):
        """Makes a table file of the newest node unreadable, and returns that node.

        The table fits into memory, so the node first restarts, which flushes it. The sector is the
        last of the file, without which no row of the file can be read.
        """
        self.settle()
        node = self._node(region, NODES)
        region.kill_operator()
        pid = region.send_signal(node, signal.SIGTERM)
        eventually(f"{node} has exited", lambda: not is_alive(pid), SETTLE_SECONDS)
        path = max(region.node_dir(node).glob("data/engine/*.sst"), key=lambda path: path.stat().st_size)
        self.faults[region.name].break_sector(node, path, path.stat().st_size - 1)
        region.start(wait=False)
        return node

    def _wait_until_replaced(self, region, node):
        # A scrub finds the sector if no request has.
        region.run("verify", seconds=SETTLE_SECONDS)
        eventually(f"{node} is replaced, and its files are kept", lambda: any(region.dir.glob(f"retired/*/{node}/data")), SETTLE_SECONDS, every=0.5)

    def _call_counter(self, faults, node, kind):
        before = faults.affected_calls(node, kind)
        return lambda: faults.affected_calls(node, kind) - before

    @staticmethod
    def _wait_for_hit(count, seconds):
        """Waits up to `seconds` for `count()` to be positive. Returns for how long it was 0."""
        start, waited = time.monotonic(), 0
        while (elapsed := time.monotonic() - start) < seconds and not count():
            waited = elapsed
            time.sleep(0.05)
        return waited

    def _cut_power(self, region, disks, kill):
        """Discards the unsynced data of `disks`. Returns a function that restores the power."""
        # A running operator would take the empty mount point for a lost volume.
        region.kill_operator()
        # The nodes do not sync their logs, which the checkers need.
        for path in self._logs(region):
            with contextlib.suppress(OSError), open(path, "rb") as log:
                os.fsync(log.fileno())
        for disk in disks:
            disk.cut_power()
        kill()
        for disk in reversed(disks):
            disk.unmount()

        def restore():
            for disk in disks:
                disk.mount()
            region.start(wait=False)

        return restore

    @staticmethod
    def _logs(region):
        return [*region.dir.glob("nodes/*/log*"), *region.dir.glob("caches/*/log*")]

    def save_logs(self, folder):
        """Copies the logs of the operators, and of the nodes and proxies that still exist."""
        for region in self.regions.values():
            (folder / region.name).mkdir(parents=True)
            for path in region.root.glob("operator*.log"):
                shutil.copy(path, folder / region.name)
            for path in self._logs(region):
                with contextlib.suppress(OSError):
                    shutil.copy(path, folder / region.name / f"{path.parent.name}.{path.name}")

    def close(self):
        for region in self.regions.values():
            region.close()
        for disk in self.region_disks.values():
            disk.close()
