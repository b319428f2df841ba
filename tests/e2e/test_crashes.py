"""Three nodes under a load that is checked, while processes die, stand still or can't reach each other. Nothing acknowledged is lost, no
read is stale, and a majority goes on."""

import os
import random
import signal
import threading
import time

import pytest

from harness.client import Bare, create_table
from harness.load import FAILURES, Load
from harness.netns import Namespace
from harness.shim import node_with_source_address
from harness.wait import eventually

pytestmark = pytest.mark.part("processes")

TABLE = "rides"
KILL_SECONDS = float(os.environ.get("E2E_KILL_SECONDS", "120"))
#: Seconds that a client of this load thinks between two requests: other tests run beside it.
THINK = 0.01


@pytest.mark.part("test")
def test_kill_9_of_random_nodes(cluster, seed, say):
    rides = cluster()
    rides.start()
    create_table(rides.client(), TABLE)
    load = Load(rides.urls(), TABLE, think=THINK, seed=seed).start()
    load.waits_for_acks(100)
    chance, kills = random.Random(seed), 0
    until = time.monotonic() + KILL_SECONDS
    while time.monotonic() < until:
        for name in chance.sample(rides.names, chance.choice((1, 1, 1, 2))):
            kills += rides.kill_node(name) is not None
        load.go_on(chance.uniform(0.1, 3))
        if chance.random() < 0.5:
            # The operator waits longer each time: without this most nodes would be down most of the time.
            eventually("two nodes run", lambda: sum(map(rides.is_running, rides.names)) >= 2, 90)
            load.waits_for_acks(10, 90)
    rides.ready(120)
    load.waits_for_acks(100, 90)
    load.stop()
    load.verify()
    say(f"seed {seed}, {kills} kills: {load.report()}")
    assert kills >= KILL_SECONDS / 15, "the test did too little"


def test_kill_9_of_all_nodes_at_once(cluster, seed, say):
    rides = cluster()
    rides.start()
    create_table(rides.client(), TABLE)
    load = Load(rides.urls(), TABLE, seed=seed).start()
    gaps = []
    for _ in range(4):
        load.waits_for_acks(200)
        for name in rides.names:
            rides.send(name, signal.SIGKILL)
        gaps.append(load.waits_for_acks(1, 90))
    rides.ready(90)
    load.waits_for_acks(100)
    load.stop()
    load.verify()
    say(f"seed {seed}: all killed {len(gaps)} times, next write after {', '.join(f'{gap:.1f}' for gap in gaps)} s; {load.report()}")


def test_a_leader_that_stands_still_for_ten_seconds(cluster, seed, say):
    """It awakes believing that it leads: what it serves then would be stale."""
    rides = cluster()
    rides.start()
    create_table(rides.client(), TABLE)
    load = Load(rides.urls(), TABLE, seed=seed).start()
    load.waits_for_acks(200)
    leader = rides.most_leading()
    rides.send(leader, signal.SIGSTOP)
    try:
        load.go_on(5)
        others = load.waits_for_acks(100, 60)
        load.go_on(max(0, 5 - others))
    finally:
        rides.send(leader, signal.SIGCONT)
    # Its own clients are the ones that it could answer from a lease that is over.
    load.waits_for_acks(300)
    rides.ready(60)
    load.stop()
    load.verify()
    say(f"seed {seed}: {load.report()}")


def test_a_network_cut_between_two_nodes(cluster, seed, say, root, tmp_path):
    """Each still reaches the third. Clients reach all, and every node answers for all partitions all the time."""
    space = Namespace()
    rides = cluster(prefix=space.prefix, node_binary=node_with_source_address(tmp_path))
    rides.start()
    inside(space, lambda: create_table(rides.client(), TABLE))
    load = Load(rides.urls(), TABLE, enter=space.enter, seed=seed).start()
    load.waits_for_acks(200)
    leader = rides.most_leading()
    other = next(name for name in rides.names if name != leader)
    space.cut(rides, (leader, other))
    load.go_on(10)
    assert space.dropped() > 0, "nothing was cut"
    load.waits_for_acks(200)
    space.heal()
    # And one node cut off both others: the majority goes on, what the lonely one answers is right or an error.
    space.cut(rides, *((leader, name) for name in rides.names if name != leader))
    load.go_on(5)
    load.waits_for_acks(100)
    space.heal()
    rides.ready(60)
    load.waits_for_acks(200)
    load.stop()
    inside(space, load.verify)
    say(f"seed {seed}: {load.report()}")


def inside(space, what):
    """Does something in a namespace: in a thread of its own, since a thread can't be asked back."""
    answers = []

    def run():
        try:
            space.enter()
            answers.append((what(), None))
        except BaseException as error:  # noqa: BLE001 - it is raised again below
            answers.append((None, error))

    thread = threading.Thread(target=run)
    thread.start()
    thread.join()
    answer, error = answers[0]
    if error:
        raise error
    return answer


def test_a_killed_leader_is_followed_and_the_others_never_stop_reading(cluster, seed, say):
    """The floor of 3 s is measured by the benches; machines that run tests are busy. What is asserted here is generous."""
    rides = cluster()
    rides.start()
    create_table(rides.client(), TABLE)
    victim = rides.most_leading()
    led = {node["name"]: node["leaders"] for node in rides.status()["nodes"]}
    survivors = [rides.url(name) for name in rides.names if name != victim]
    keys = [f"probe-{n}" for n in range(24)]
    writes, reads = Prober(survivors, keys, write), Prober(survivors, keys, read)
    for prober in (writes, reads):
        prober.first_of_each(time.monotonic())
    killed = time.monotonic()
    rides.kill_node(victim)
    seconds = writes.first_of_each(killed)
    reads.first_of_each(killed)
    for prober in (writes, reads):
        prober.stop()
    calm = sum(gap < 1 for gap in reads.longest.values())
    share = 1 - led[victim] / sum(led.values())
    say(
        f"{victim} led {led[victim]} of {sum(led.values())} groups; first write to every key {seconds:.2f} s after its end; "
        f"{calm} of {len(keys)} keys were read without a gap of 1 s, longest gap {max(reads.longest.values()):.2f} s"
    )
    assert seconds < 20
    assert calm >= 0.4 * share * len(keys), "reads of partitions that others lead went on"


def write(client, key):
    client.put(TABLE, key, 1)


def read(client, key):
    client.get(TABLE, key)


class Prober:
    """A thread a key that does one thing again and again; `longest` has the longest time each key was without success."""

    def __init__(self, urls, keys, what):
        self.what, self.stopping = what, threading.Event()
        self.longest, self.begun = dict.fromkeys(keys, 0.0), dict.fromkeys(keys)
        self.threads = [threading.Thread(target=self._probe, args=(urls[n % len(urls)], key), daemon=True) for n, key in enumerate(keys)]
        for thread in self.threads:
            thread.start()

    def _probe(self, url, key):
        client, last = Bare(url, 1), time.monotonic()
        while not self.stopping.is_set():
            begin = time.monotonic()
            try:
                self.what(client, key)
            except FAILURES:
                client.close()
            else:
                now = time.monotonic()
                self.longest[key] = max(self.longest[key], now - last)
                last, self.begun[key] = now, begin
            self.stopping.wait(0.1)
        client.close()

    def first_of_each(self, since, seconds=60):
        """Waits until each key has had a success that began after a moment; answers how long after it that was."""
        eventually(f"{self.what.__name__} of every key", lambda: all(begun and begun >= since for begun in self.begun.values()), seconds, every=0.01)
        return time.monotonic() - since

    def stop(self):
        self.stopping.set()
        for thread in self.threads:
            thread.join(5)
