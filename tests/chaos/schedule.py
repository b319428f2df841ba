"""The faults of a run. They depend only on the seed and the duration."""

import random
from dataclasses import dataclass

from harness.regions import NAMES

#: The home region has the proxy and the backups, and is the one that scales.
HOME, REMOTE = NAMES[:2]
NODES = 3
KINDS = (
    "kill",
    "kill proxy",
    "freeze",
    "starve",
    "power cut",
    "region power cut",
    "slow syncs",
    "stalled syncs",
    "stalled reads",
    "bad sector",
    "one clock",
    "most clocks",
    "all clocks",
    "broken link",
    "one-way link",
    "packet loss",
    "isolation",
    "region link",
)
#: Outlasts the timeouts after which a node is marked down or gives up on its disk.
LONG_SECONDS = 75
LONG_SHARE = 0.04
#: Outlasts the time that the progress checker allows for this fault.
PACKET_LOSS_SECONDS = 30
FAULTS_PER_SIZE = 3
#: The steps of clocks. If most are wrong by 15 minutes, the nodes reject the clients' signatures.
ONE_CLOCK_SECONDS, MOST_CLOCKS_SECONDS = 86_400, 600


@dataclass(frozen=True)
class Fault:
    kind: str
    region: str
    #: The positions of the node and of the other end of its link. `NODES` is the newest node.
    node: int
    other: int
    #: The healthy time before the fault, and its length.
    pause: float
    seconds: float
    #: The number of nodes that the home region starts scaling to before the pause.
    size: int
    #: The seconds by which a fault of the clocks sets them ahead.
    step: int


def schedule(seed, seconds, kinds=KINDS):
    """Returns the faults that begin within `seconds`. Each round has every kind once.

    A longer run with the same seed begins with the same faults.
    """
    rng, faults, elapsed, size = random.Random(seed), [], 0, NODES
    while True:
        for kind in rng.sample(kinds, len(kinds)):
            if len(faults) % FAULTS_PER_SIZE == 1:
                size = NODES + rng.randint(1, 2) if size == NODES else NODES
            # A bad sector gets its node replaced, so it hits one that scaling has added.
            size = max(size, NODES + 1) if kind == "bad sector" else size
            region = HOME if kind in ("kill proxy", "bad sector") or rng.random() < 0.75 else REMOTE
            # Only the first nodes have file systems of their own.
            node = rng.randrange(NODES if kind == "power cut" else NODES + 1)
            other = rng.choice([n for n in range(NODES) if n != node and (node, n) != (NODES, NODES - 1)])
            # The first round has no long fault, so that a short run covers all kinds.
            is_long = len(faults) >= len(KINDS) and rng.random() < LONG_SHARE
            pause, length = round(rng.uniform(1, 3), 1), LONG_SECONDS if is_long else round(rng.uniform(10, 12), 1)
            if kind == "packet loss":
                length = max(length, PACKET_LOSS_SECONDS)
            if elapsed + pause >= seconds:
                return faults
            step = rng.choice((-1, 1)) * (ONE_CLOCK_SECONDS if kind == "one clock" else MOST_CLOCKS_SECONDS)
            faults.append(Fault(kind, region, node, other, pause, length, size, step))
            elapsed += pause + length
