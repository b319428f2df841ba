"""Ports for programs that cannot choose their own."""

import random
import socket
from pathlib import Path

#: The first port above those of common services.
LOWEST = 10_000

_returned = set()


def _is_free(port):
    try:
        socket.create_server(("127.0.0.1", port)).close()
    except OSError:
        return False
    return True


def free_ports(count):
    """Returns `count` free ports of the loopback interface that no earlier call has returned.

    They lie below the ephemeral range. Any outgoing connection could take a port from that range
    before the program listens on it.
    """
    ephemeral_from = int(Path("/proc/sys/net/ipv4/ip_local_port_range").read_text().split()[0])
    candidates = range(LOWEST, ephemeral_from if ephemeral_from > 2 * LOWEST else 32_768)
    ports = []
    while len(ports) < count:
        port = random.SystemRandom().choice(candidates)
        if port not in _returned and _is_free(port):
            _returned.add(port)
            ports.append(port)
    return ports
