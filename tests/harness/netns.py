"""A loopback-only network namespace with a firewall that drops packets. Needs root."""

import contextlib
import ctypes
import uuid

from .binaries import run, system
from .process import STARTED
from .shim import source_address

CLONE_NEWNET = 0x40000000


def _set_namespace(file):
    if ctypes.CDLL(None, use_errno=True).setns(file.fileno(), CLONE_NEWNET) != 0:
        raise OSError(ctypes.get_errno(), "setns")


def connection_packets(source, listener):
    """Returns the matches for the packets from an IP address to a listener, and for those back."""
    port = listener.rpartition(":")[2]
    return [f"ip saddr {source} tcp dport {port}", f"ip daddr {source} tcp sport {port}"]


class Namespace:
    def __init__(self):
        self.name = f"ringkv-{uuid.uuid4().hex[:8]}"
        system("ip", "netns", "add", self.name)
        STARTED.append(self)
        self.path = f"/run/netns/{self.name}"
        self.prefix = ("nsenter", f"--net={self.path}")
        self.inside("ip", "link", "set", "lo", "up")

    def inside(self, *command, **options):
        return system(*self.prefix, *command, **options)

    def enter(self):
        """Moves the calling thread into the namespace. This affects only its new sockets."""
        with open(self.path, "rb") as namespace:
            _set_namespace(namespace)

    @contextlib.contextmanager
    def entered(self):
        """Runs a block in the namespace. The threads and processes that it starts stay there."""
        with open("/proc/thread-self/ns/net", "rb") as original:
            self.enter()
            try:
                yield self
            finally:
                _set_namespace(original)

    def cut(self, cluster, *pairs):
        """Drops all packets between the nodes of each pair, also on established connections."""
        matches = []
        for one, other in pairs:
            for client, server in ((one, other), (other, one)):
                matches += connection_packets(source_address(client), cluster.config(server)["listen"]["peer"])
        self.drop(matches)

    def drop(self, matches, percent=100):
        """Drops a share of the packets that satisfy one of the nftables `matches`, until `heal`."""
        chance = f"numgen random mod 100 < {percent}" if percent < 100 else ""
        rules = "".join(f"    {match} {chance} counter drop\n" for match in matches)
        # A drop in the output hook would be reported to the sender's TCP, unlike a real loss.
        table = f"table ip ringkv {{\n  chain cut {{\n    type filter hook input priority 0\n{rules}  }}\n}}\n"
        self.inside("nft", "-f", "-", input=table)

    def dropped(self):
        """Returns the number of packets dropped since the last `heal`."""
        tokens = self.inside("nft", "list", "table", "ip", "ringkv").split()
        return sum(int(tokens[index + 1]) for index, token in enumerate(tokens) if token == "packets")

    def heal(self):
        self.inside("nft", "flush", "ruleset")

    def close(self):
        run("ip", "netns", "del", self.name)
        if self in STARTED:
            STARTED.remove(self)

    def logs(self):
        return {}
