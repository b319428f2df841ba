"""CA rotation and certificate renewal under load, and the rejection of invalid certificates."""

import shutil
import urllib.request

import pytest

from harness.certificates import accepts, fingerprints, served_fingerprint
from harness.client import create_table
from harness.load import Load
from harness.wait import eventually

pytestmark = pytest.mark.part("processes")

TABLE = "rides"
#: Nodes reload their files every five seconds, and each of the three steps waits for all nodes.
ROTATION_SECONDS = 120


def failed_requests(load):
    """Returns the counts of failed requests. A planned change must not cause any."""
    return {outcome: load.counts[outcome] for outcome in ("unknown", "refused", "failed reads") if load.counts[outcome]}


def peer_address(rides, name):
    return rides.config(name)["listen"]["peer"]


def served_fingerprints(rides):
    return {name: served_fingerprint(peer_address(rides, name)) for name in rides.names}


def trusted_cas(rides):
    return fingerprints((rides.dir / "tls/ca.crt").read_text())


def loaded(rides):
    rides.start()
    create_table(rides.client(), TABLE)
    load = Load(rides.urls(), TABLE, workers=4, think=0.01).start()
    load.wait_for_acks(100)
    return load


def finish(load, log_result):
    load.wait_for_acks(100)
    load.stop()
    load.verify()
    log_result(load.report())
    assert not failed_requests(load), load.report()


def is_rotated(rides, before):
    """Returns whether a single new CA has replaced `before` and the rotation has finished."""
    now = trusted_cas(rides)
    return len(now) == 1 and now != before and rides.condition("Progressing")[0] == "False" and rides.condition("Ready")[1] == "Serving"


def copy_operator_certificate(rides, folder):
    """Copies the operator's current certificate and key, and returns the paths of the copies."""
    folder.mkdir()
    for name in ("operator.crt", "operator.key"):
        shutil.copy(rides.dir / "tls" / name, folder / name)
    return folder / "operator.crt", folder / "operator.key"


def reload_failures(rides, name):
    """Returns how often a node has failed to reload its certificates."""
    with urllib.request.urlopen(f"http://{rides.config(name)['listen']['metrics']}/metrics", timeout=10) as response:
        lines = response.read().decode().splitlines()
    return sum(float(line.split()[-1]) for line in lines if "certificate_reload_failures_total" in line and not line.startswith("#"))


def test_manual_ca_rotation_causes_no_restart_or_failed_request(cluster, tmp_path, log_result):
    rides = cluster()
    load = loaded(rides)
    pids, before, first = rides.pids(), served_fingerprints(rides), trusted_cas(rides)
    old = copy_operator_certificate(rides, tmp_path / "old")
    assert all(accepts(peer_address(rides, name), *old) for name in rides.names)
    seen = set()

    def rotated():
        seen.add(rides.condition("Progressing")[1])
        return is_rotated(rides, first)

    rides.write('spec:\n  nodes: 3\n  tls:\n    rotatedAt: "first"\n')
    eventually("the CA is rotated", rotated, ROTATION_SECONDS, every=0.3)
    assert "RotatingCertificates" in seen, seen
    after = served_fingerprints(rides)
    assert all(after[name] != before[name] for name in rides.names), (before, after)
    assert rides.pids() == pids, "no node was restarted"
    eventually("the old CA is rejected", lambda: not any(accepts(peer_address(rides, name), *old) for name in rides.names), 20, every=0.5)
    now = copy_operator_certificate(rides, tmp_path / "now")
    assert all(accepts(peer_address(rides, name), *now) for name in rides.names)
    finish(load, log_result)

    # A restarted operator does not repeat the rotation.
    rides.kill_operator()
    rides.start()
    eventually("no change is in progress", lambda: rides.condition("Progressing")[0] == "False", 60, every=0.3)
    assert served_fingerprints(rides) == after


def test_rotation_survives_operator_crashes(cluster, log_result):
    rides = cluster()
    load = loaded(rides)
    pids, first = rides.pids(), trusted_cas(rides)
    rides.write('spec:\n  nodes: 3\n  tls:\n    rotatedAt: "first"\n')
    rides.kill_operator()
    for _ in range(6):
        rides.start(wait=False)
        load.run_for(3)
        rides.kill_operator()
    rides.start()
    eventually("the CA is rotated", lambda: is_rotated(rides, first), ROTATION_SECONDS, every=0.3)
    assert rides.pids() == pids
    finish(load, log_result)


def test_rotation_waits_for_a_down_node(cluster):
    rides = cluster()
    rides.start()
    first = trusted_cas(rides)
    rides.kill_operator()
    rides.kill_node("rides-2")
    # The node stays down without its data directory, because it would have lost its votes.
    data = rides.node_dir("rides-2") / "data"
    moved = rides.root / "aside"
    data.rename(moved)
    rides.write('spec:\n  nodes: 3\n  tls:\n    rotatedAt: "first"\n')
    rides.start(wait=False)

    def is_waiting():
        return "rides-2" in ((rides.status().get("plan") or {}).get("waitingFor") or "")

    eventually("the rotation waits for rides-2", is_waiting, 60, every=0.3)
    assert len(trusted_cas(rides)) == 2, "exactly one new CA is trusted in addition"
    assert trusted_cas(rides)[0] == first[0]
    # Restoring the directory lets the node start again.
    shutil.rmtree(data, ignore_errors=True)
    moved.rename(data)
    eventually("the CA is rotated", lambda: is_rotated(rides, first), ROTATION_SECONDS, every=0.3)


def test_certificates_are_renewed_by_age(cluster, log_result):
    rides = cluster()
    load = loaded(rides)
    pids, before, first = rides.pids(), served_fingerprints(rides), trusted_cas(rides)
    rides.write("spec:\n  nodes: 3\n  tls:\n    certificateDuration: 90s\n")
    # The existing certificates exceed the new lifetime. Their replacements are renewed a minute
    # later.
    for _ in range(2):
        eventually("all certificates are renewed", lambda: not set(served_fingerprints(rides).values()) & set(before.values()), 120, every=1)
        before = served_fingerprints(rides)
    assert trusted_cas(rides) == first, "the CA is unchanged"
    assert rides.pids() == pids
    finish(load, log_result)


@pytest.mark.parametrize("file", ["node.crt", "node.key"])
def test_node_rejects_invalid_certificate_file_and_keeps_serving(cluster, file, log_result):
    rides = cluster()
    load = loaded(rides)
    pids, before = rides.pids(), served_fingerprints(rides)
    folder = rides.node_dir("rides-2")
    good = (folder / file).read_bytes()
    if file == "node.crt":
        (folder / file).write_text("garbage")
    else:
        # A valid key of another node does not match the certificate.
        shutil.copy(rides.node_dir("rides-1") / file, folder / file)
    eventually("the node reports the failed reload", lambda: reload_failures(rides, "rides-2") >= 1, 30, every=0.5)
    load.wait_for_acks(200)
    assert served_fingerprints(rides) == before and rides.pids() == pids
    (folder / file).write_bytes(good)
    finish(load, log_result)
