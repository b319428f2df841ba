"""Disk, link and CPU faults that can be switched on and off while the nodes run.

    with Namespace().entered() as namespace:
        rides = Cluster(root)
        faults = Faults(rides, namespace)
        rides.start()
        faults.stall_syncs("rides-1")
        faults.heal()

Only link faults need the namespace, and therefore root. Disk faults affect only calls that go
through the C library, and last across restarts of the node.
"""

import os
import signal
import struct
import threading

from . import shim
from .cluster import CACHE
from .netns import connection_packets
from .process import STARTED

#: The offsets of the entries in a node's fault file. See `faulty_disk.c`.
SYNCS, READS, COMPACTIONS, BAD_INODE, BAD_OFFSET = 0, 16, 32, 48, 56
VOLUME_MODE, VOLUME_READS, READ_BYTES, WRITTEN_BYTES = 64, 72, 80, 88
NUMBER = struct.Struct("q")
STALLED, FAILING = -1, -2
#: The modes of a volume. Both count its traffic, and `CLOUD` also models a cloud volume.
FAST, CLOUD = 1, 2


class Faults:
    """Injects faults into one cluster. Create it before the cluster starts.

    Clusters that share a namespace need different values of `network`, from 0 to 255.
    """

    def __init__(self, cluster, namespace=None, network=0):
        self.cluster, self.namespace, self.network = cluster, namespace, network
        self.folder = cluster.root / "faults"
        (self.folder / "disks").mkdir(parents=True)
        # Each node starts with a copy of this fault file.
        (self.folder / "disks/default").touch()
        self.frozen, self.starvers, self.broken_files, self.healed = set(), [], [], threading.Event()
        disk = shim.build(self.folder, "disk", shim.FAULTY_DISK)
        source = shim.build(self.folder, "source", shim.SOURCE_ADDRESS)
        # The last argument of a node or a proxy is `<its directory>/node.json`.
        setup = f"""for config; do :; done
directory=$(realpath "${{config%/*}}")
name=${{directory##*/}}
case $name in {CACHE}-*) kind=2 ;; *) kind=1 ;; esac
export SOURCE_ADDRESS=127.{network}.$kind.${{name##*-}}
export FAULT_FILE={self.folder}/disks/$name FAULT_DIRECTORY=$directory/data
[ -e $FAULT_FILE ] || cp {self.folder}/disks/default $FAULT_FILE
export LD_PRELOAD={disk}:{source}${{LD_PRELOAD:+:$LD_PRELOAD}}"""
        cluster.node_binary = shim.wrapper(self.folder, "kv-node", setup)
        STARTED.append(self)

    # Disks

    def set_volumes(self, mode):
        """Makes the volumes of all present and future nodes `FAST` or `CLOUD`. `heal` keeps it."""
        for path in (self.folder / "disks").iterdir():
            self._set(path.name, VOLUME_MODE, mode)

    def volume_total(self, counter):
        """Returns the `VOLUME_READS`, `READ_BYTES` or `WRITTEN_BYTES` of all nodes together."""
        return sum(self._get(path.name, counter) for path in (self.folder / "disks").iterdir())

    def slow_reads(self, name, milliseconds):
        self._set(name, READS, milliseconds)

    def slow_syncs(self, name, milliseconds):
        """Delays each `fsync` and `fdatasync` in the node's data directory."""
        self._set(name, SYNCS, milliseconds)

    def stall_syncs(self, name):
        self._set(name, SYNCS, STALLED)

    def fail_syncs(self, name):
        self._set(name, SYNCS, FAILING)

    def stall_reads(self, name):
        self._set(name, READS, STALLED)

    def stall_compactions(self, name):
        """Stalls the writes of compactions. Flushes and the log are not affected."""
        self._set(name, COMPACTIONS, STALLED)

    def break_sector(self, name, path, offset):
        """Fails each read of this byte of a file with EIO. A node has one bad sector at a time."""
        # The open file keeps another one from getting the inode once the node deletes this one.
        self.broken_files.append(os.open(path, os.O_RDONLY))
        self._set(name, BAD_OFFSET, offset)
        self._set(name, BAD_INODE, path.stat().st_ino)

    def affected_calls(self, name, kind):
        """Returns how many `SYNCS`, `READS` or `COMPACTIONS` of a node have been delayed."""
        return self._get(name, kind + NUMBER.size)

    def _get(self, name, at):
        path = self.folder / "disks" / name
        # A node that is just starting has not created or extended its file yet.
        content = path.read_bytes() if path.exists() else b""
        return NUMBER.unpack_from(content.ljust(at + NUMBER.size, b"\0"), at)[0]

    def _set(self, name, at, number):
        # The file must not be replaced or truncated, because the node has mapped it.
        fd = os.open(self.folder / "disks" / name, os.O_WRONLY | os.O_CREAT, 0o644)
        try:
            os.pwrite(fd, NUMBER.pack(number), at)
        finally:
            os.close(fd)

    # Links

    def cut(self, one, other):
        """Drops all packets between two nodes."""
        self.namespace.drop(self._connections(one, other) + self._connections(other, one))

    def cut_one_way(self, sender, receiver):
        """Drops the packets from `sender` to `receiver`, whichever of them has connected."""
        self.namespace.drop([self._connections(sender, receiver)[0], self._connections(receiver, sender)[1]])

    def block_connections(self, client, server):
        """Breaks the connections that `client` opens to `server`, as a wrong firewall rule does."""
        self.namespace.drop(self._connections(client, server))

    def lose_packets(self, name, percent):
        """Drops a share of a node's packets, except those of its DynamoDB API and its metrics."""
        listen, address = self.cluster.config(name)["listen"], self._address(name)
        ports = [listen[kind].rpartition(":")[2] for kind in ("peer", "kv", "regions") if listen.get(kind)]
        matches = [f"tcp {end} {port}" for port in ports for end in ("sport", "dport")]
        self.namespace.drop([f"ip saddr {address}", f"ip daddr {address}", *matches], percent)

    def isolate(self, name):
        """Cuts a node off from the nodes, proxies, operator and regions, but not from clients."""
        self.lose_packets(name, 100)

    def _address(self, name):
        return f"127.{self.network}.{2 if name.startswith(CACHE) else 1}.{name.rpartition('-')[2]}"

    def _connections(self, client, server):
        return connection_packets(self._address(client), self.cluster.config(server)["listen"]["peer"])

    # Processes

    def freeze(self, name):
        self.frozen.add(name)
        self.cluster.send_signal(name, signal.SIGSTOP)

    def starve(self, name, share=0.05, period=0.4):
        """Lets a node run for only `share` of each period, like a tight CPU limit.

        The default period is below the election timeout, so that the node does not look dead.
        """

        def throttle():
            while not self.healed.wait(share * period):
                self.cluster.send_signal(name, signal.SIGSTOP)
                self.healed.wait((1 - share) * period)
                self.cluster.send_signal(name, signal.SIGCONT)

        self.starvers.append(threading.Thread(target=throttle, daemon=True))
        self.starvers[-1].start()

    # Healing

    def heal(self):
        """Ends all faults, including the link faults of other clusters in the namespace."""
        self._heal_nodes()
        if self.namespace:
            self.namespace.heal()

    def _heal_nodes(self):
        for path in (self.folder / "disks").iterdir():
            for kind in (SYNCS, READS, COMPACTIONS, BAD_INODE):
                self._set(path.name, kind, 0)
        while self.broken_files:
            os.close(self.broken_files.pop())
        self.healed.set()
        while self.starvers:
            self.starvers.pop().join()
        self.healed.clear()
        while self.frozen:
            self.cluster.send_signal(self.frozen.pop(), signal.SIGCONT)

    def close(self):
        self._heal_nodes()
        if self in STARTED:
            STARTED.remove(self)

    def logs(self):
        return {}
