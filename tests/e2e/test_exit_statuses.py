"""The programs exit with a documented status and one sentence that says what to do.

docs/runbooks/conditions.md lists the node's statuses, and docs/operations/monitoring.md the
operator's. Related tests are in test_dev_process.py (ports, permissions and foreign directories),
test_cluster.py (invalid manifests) and test_disks.py (corruption).
"""

import json
import os
import re
import shutil
import signal
import socket
import stat
import subprocess
import tempfile
import time
import uuid
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from botocore.exceptions import BotoCoreError

from harness.binaries import REPOSITORY, binary, clean_environment, log_messages, run, system
from harness.client import create_table, dynamodb
from harness.dev import Dev
from harness.disk import Disk
from harness.ports import free_ports
from harness.process import STARTED, Process, is_alive
from harness.wait import eventually

pytestmark = pytest.mark.part("processes")

AS_NOBODY = ("setpriv", "--reuid=65534", "--regid=65534", "--clear-groups")
DISK_MEBIBYTES = 800


def exit_message(err, program):
    lines = [line for line in log_messages(err) if line.startswith(f"{program}: ")]
    assert len(lines) == 1, f"expected one sentence, got: {err}"
    return lines[0]


def run_node(*arguments, prefix=()):
    """Runs kv-node, which must exit on its own, and returns (status, message)."""
    status, _, err = run(*prefix, binary("kv-node"), *arguments, seconds=30)
    return status, exit_message(err, "kv-node")


def run_operator(*arguments, prefix=(), program=None):
    status, _, err = run(*prefix, program or binary("kv-operator"), *arguments, seconds=30)
    return status, exit_message(err, "kv-operator")


@pytest.fixture
def disk(tmp_path, root):
    disk = Disk(tmp_path / "disk", tmp_path / "image", DISK_MEBIBYTES)
    yield disk
    for resource in list(STARTED):
        resource.close()
    disk.close()


def test_every_node_exit_status_is_documented():
    status, out, _ = run(binary("kv-node"), "--help")
    in_help = {int(number) for number in re.findall(r"(?<![\w.])(\d+) [a-z]", out.split("Exit statuses:")[1])}
    runbook = (REPOSITORY / "docs/runbooks/conditions.md").read_text()
    table = {int(number) for number in re.findall(r"^\| (\d+) \|", runbook.split("### NodesDown")[1].split("\n### ")[0], re.M)}
    assert status == 0 and in_help == table, (in_help, table)


# kv-node


def test_node_starts_on_full_disk_and_serves_reads(tmp_path, disk):
    data = disk.mount_point / "data"
    node = Dev(tmp_path, data_dir=data)
    create_table(node.client(), "table")
    node.client().put_item(TableName="table", Item={"id": {"S": "1"}})
    node.kill()
    disk.fill(0)
    node = Dev(tmp_path, data_dir=data)
    assert "Item" in node.client().get_item(TableName="table", Key={"id": {"S": "1"}}, ConsistentRead=True)
    assert node.process.terminate() in (0, 77)


def test_new_node_on_full_disk(disk):
    disk.fill(0)
    status, message = run_node("dev", "--listen", "127.0.0.1:0", "--data-dir", disk.mount_point / "data")
    assert status == 77 and "no space left" in message.lower() and "Free space" in message, (status, message)


def node_config(tmp_path, **changes):
    address = "127.0.0.1:0"
    config = {
        "clusterId": str(uuid.uuid4()),
        "nodeId": 1,
        "name": "other-1",
        "zone": "a",
        "host": "localhost",
        "dataDir": str(tmp_path / "data"),
        "listen": {"dynamo": address, "kv": address, "peer": address, "metrics": address},
        "advertise": {"dynamo": address, "kv": address, "peer": address},
        "tls": {"ca": "ca.crt", "cert": "node.crt", "key": "node.key"},
        "seeds": [{"id": 1, "address": address}],
    }
    path = tmp_path / "node.json"
    path.write_text(json.dumps(config | changes))
    return path


def test_directory_of_another_node(tmp_path):
    Dev(tmp_path, data_dir=tmp_path / "data").stop()
    status, message = run_node("run", "--config", node_config(tmp_path))
    cluster = re.search(r"belongs to cluster ([0-9a-f-]{36})", message).group(1)
    status, message = run_node("run", "--config", node_config(tmp_path, clusterId=cluster, nodeId=2))
    assert status == 76 and "belongs to node 1, not to node 2" in message, (status, message)


def test_invalid_node_configuration(tmp_path):
    status, message = run_node("run", "--config", tmp_path / "none.json")
    assert status == 78 and "none.json" in message, (status, message)
    (tmp_path / "bad.json").write_text("{")
    status, message = run_node("run", "--config", tmp_path / "bad.json")
    assert status == 78 and "bad.json" in message, (status, message)
    status, message = run_node("run", "--config", node_config(tmp_path))
    assert status == 78 and "ca.crt" in message, "the certificates are missing"
    status, message = run_node("dev", "--in-memory", "--listen", "0.0.0.0:0")
    assert status == 78 and "--allow-unauthenticated" in message, (status, message)


def test_node_serves_and_exits_cleanly_with_unwritable_output():
    address = f"127.0.0.1:{free_ports(1)[0]}"
    command = [binary("kv-node"), "dev", "--in-memory", "--listen", address]
    with open("/dev/full", "wb") as full:
        node = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=full, stderr=full, env=clean_environment())
    client = dynamodb(f"http://{address}")

    def serves():
        assert node.poll() is None, f"the node exited with {node.returncode}"
        try:
            return client.list_tables()["TableNames"] == []
        except BotoCoreError:
            return False

    try:
        eventually("the node is serving", serves, 30)
        node.terminate()
        assert node.wait(30) == 0
    finally:
        node.kill()
        node.wait()


def test_signal_while_reading_configuration(tmp_path):
    config = tmp_path / "node.json"
    os.mkfifo(config)

    def open_for_writing():
        try:
            return os.open(config, os.O_WRONLY | os.O_NONBLOCK)
        except OSError:
            return None

    for number in (signal.SIGTERM, signal.SIGINT):
        node = Process((binary("kv-node"), "run", "--config", config), tmp_path / "log")
        writer = eventually("the node opens its configuration", open_for_writing, 30)
        try:
            node.send_signal(number)
            assert node.wait(20) == 0
        finally:
            os.close(writer)


def test_signal_while_opening_storage_engine(tmp_path):
    """With `exit` instead of `_exit`, about one in a hundred processes died from a signal."""

    def status(number):
        data = tmp_path / str(number)
        command = (binary("kv-node"), "dev", "--listen", "127.0.0.1:0", "--data-dir", data)
        with subprocess.Popen(command, env=clean_environment(), stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as node:
            try:
                # The node installs its signal handlers before it creates the directory.
                while not data.exists() and node.poll() is None:
                    time.sleep(0.0005)
                time.sleep(number % 40 / 1000)
                node.terminate()
                return node.wait(30)
            finally:
                node.kill()
                shutil.rmtree(data, ignore_errors=True)

    with ThreadPoolExecutor(4) as pool:
        assert Counter(pool.map(status, range(600))) == {0: 600}


@pytest.mark.parametrize(("key", "secret"), [("", "secret"), ("me", ""), ("me,you", "secret"), ("me/you", "secret"), ("my key", "secret")])
def test_rejects_empty_or_malformed_access_keys(key, secret):
    status, _, err = run(binary("kv-node"), "dev", "--in-memory", "--listen", "127.0.0.1:0", "--access-key", key, "--secret-key", secret, seconds=20)
    assert status == 64 and ("--access-key" in err or "--secret-key" in err), (status, err)


def test_cluster_node_rejects_empty_access_key(tmp_path):
    access = tmp_path / "access.json"
    config = node_config(tmp_path, accessConfig=str(access))
    status, message = run_node("run", "--config", config)
    assert status == 78 and "access.json cannot be read" in message, (status, message)
    user = {"name": "me", "account": "000000000000", "role": "Admin", "keys": [{"id": "", "secret": ""}]}
    access.write_text(json.dumps({"users": [user]}))
    status, message = run_node("run", "--config", config)
    assert status == 78 and "empty name, account, key id or secret" in message, (status, message)


def test_dev_rejects_directory_of_a_cluster(cluster):
    rides = cluster(nodes=1)
    rides.start()
    rides.stop()
    data = rides.node_dir("rides-1") / "data"
    before = (data / "identity").read_bytes()
    status, message = run_node("dev", "--listen", "127.0.0.1:0", "--data-dir", data)
    assert status == 76 and "choose another --data-dir" in message, (status, message)
    assert (data / "identity").read_bytes() == before, "the start count is unchanged"


def test_cluster_node_starts_on_full_disk(cluster, root):
    rides = cluster(nodes=1)
    rides.mount_disks(DISK_MEBIBYTES)
    rides.start()
    create_table(rides.client(), "table")
    rides.client().put_item(TableName="table", Item={"id": {"S": "1"}})
    rides.kill_all()
    rides.disks["rides-1"].fill(0)
    rides.start()
    assert "Item" in rides.client().get_item(TableName="table", Key={"id": {"S": "1"}}, ConsistentRead=True)


def test_metrics_port_in_use():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        address = f"127.0.0.1:{listener.getsockname()[1]}"
        status, message = run_node("dev", "--in-memory", "--listen", "127.0.0.1:0", "--metrics-listen", address)
    assert status == 68 and address in message, (status, message)


# kv-operator


def test_signals_stop_operator_and_nodes(cluster):
    rides = cluster(nodes=1)
    # The operator inherits ignored signals, such as SIGHUP under nohup.
    for number in (n for n in (signal.SIGTERM, signal.SIGHUP) if signal.getsignal(n) != signal.SIG_IGN):
        rides.start()
        rides.operator.send_signal(number)
        assert rides.operator.wait(60) == 0, rides.operator.output()
        assert not any(rides.is_running(name) for name in rides.names)
        rides.operator.close()
        rides.operator = None


def test_operator_without_permission(root):
    # Copy the programs, because the other user may have no access to the build directory.
    with tempfile.TemporaryDirectory() as directory:
        directory = Path(directory)
        os.chmod(directory, 0o755)
        programs = [shutil.copy(binary(name), directory) for name in ("kv-operator", "kv-node")]
        file = directory / "cluster.yaml"
        file.write_text("apiVersion: ringkv.dev/v1alpha1\nkind: KvCluster\nmetadata:\n  name: rides\nspec:\n  nodes: 1\n")
        os.chmod(file, 0o644)
        (directory / "dir").mkdir(mode=0o755)
        status, message = run_operator("local", "-f", file, "--dir", directory / "dir", prefix=AS_NOBODY, program=programs[0])
        assert status == 77 and str(directory / "dir") in message and "--dir" in message, (status, message)
        os.chmod(file, 0o600)
        status, message = run_operator("local", "-f", file, "--dir", directory / "dir", prefix=AS_NOBODY, program=programs[0])
        assert status == 77 and str(file) in message, (status, message)


def test_operator_on_full_disk(cluster, disk):
    rides = cluster(nodes=1)
    disk.fill(0)
    status, _, err = run(binary("kv-operator"), "local", "-f", rides.file, "--dir", disk.mount_point / "dir", "--any-ports", seconds=30)
    message = exit_message(err, "kv-operator")
    assert status == 74 and "free some space" in message, (status, message)


def test_operator_directory_is_a_file_or_newer(cluster):
    rides = cluster(nodes=1)
    rides.dir.write_text("")
    status, message = run_operator(*rides.command()[1:])
    assert status != 0 and str(rides.dir) in message and "--dir" in message, (status, message)
    rides.dir.unlink()
    rides.start()
    rides.stop()
    found = [path for path in rides.dir.iterdir() if path.is_file() and path.suffix == ".json" and "format" in path.read_text().lower()]
    assert found, "no file in the directory has a format version"
    for path in found:
        content = path.read_text()
        path.write_text(re.sub(r'("format(?:Version)?"\s*:\s*)\d+', r"\g<1>99", content))
        status, message = run_operator(*rides.command()[1:])
        assert status == 78 and "newer kv-operator" in message, (path, status, message)
        path.write_text(content)


def test_crashing_node_is_restarted_with_backoff(cluster, tmp_path):
    program = tmp_path / "kv-node"
    program.write_text("#!/bin/sh\necho 'kv-node: a test: nothing works.' >&2\nexit 70\n")
    program.chmod(program.stat().st_mode | stat.S_IXUSR)
    rides = cluster(nodes=1, node_binary=program)
    rides.start(wait=False)
    for span in ("100 ms", "200 ms", "400 ms", "800 ms"):
        rides.operator.wait_for_line(f"rides-1 terminated: exit status: 70, last log line: kv-node: a test: nothing works; restarting in {span}", 60)
    assert rides.condition("Ready")[0] != "True"


def test_reused_pid_is_not_mistaken_for_a_node(cluster):
    rides = cluster(nodes=1)
    rides.start()
    rides.kill_operator()
    before = rides.kill_node("rides-1")
    pid_file = rides.node_dir("rides-1") / "pid"
    recorded = json.loads(pid_file.read_text())
    # Use this test's own PID: the process is alive, is not a node, and must not be killed.
    pid_file.write_text(json.dumps(recorded | {"pid": os.getpid()}))
    rides.start()
    assert rides.pid("rides-1") not in (before, os.getpid()) and rides.is_running("rides-1")
    assert "adopted" not in rides.operator.output()
    rides.stop()
    assert is_alive(os.getpid())


def test_node_port_taken_while_node_was_down(cluster):
    rides = cluster(nodes=1)
    rides.start()
    rides.stop()
    host, port = rides.config("rides-1")["listen"]["dynamo"].rsplit(":", 1)
    with socket.create_server((host, int(port))):
        rides.start(wait=False)
        rides.operator.wait_for_line(f"port {port} of rides-1 is in use by another program", 30)
    rides.wait_ready(90)


def test_stops_cluster_on_read_only_disk(cluster, tmp_path, root):
    rides = cluster(nodes=1)
    rides.start()
    rides.kill_operator()
    directory = tmp_path / "read-only"
    directory.mkdir()
    system("mount", "--bind", rides.dir, directory)
    try:
        system("mount", "-o", "remount,bind,ro", directory)
        status, _, err = run(binary("kv-operator"), "local", "stop", "--dir", directory)
    finally:
        system("umount", "-l", directory)
    assert status == 0 and "the status could not be updated" in err, (status, err)
    assert not rides.is_running("rides-1")


def test_second_ctrl_c_exits_immediately(cluster):
    rides = cluster(nodes=1)
    rides.start()
    # A paused node cannot exit, so the shutdown after the first signal blocks.
    rides.send_signal("rides-1", signal.SIGSTOP)
    rides.operator.send_signal(signal.SIGINT)
    rides.operator.wait_for_line("press Ctrl-C again to exit", 30)
    rides.operator.send_signal(signal.SIGINT)
    try:
        assert rides.operator.wait(30) == 130
        assert "rides-1 may still be running" in rides.operator.output()
    finally:
        rides.send_signal("rides-1", signal.SIGCONT)
    pid = rides.pid("rides-1")
    eventually("the node exits", lambda: not is_alive(pid), 60)


def test_missing_or_unreadable_manifest_changes_nothing(cluster):
    rides = cluster(nodes=1)
    rides.start()
    moved = rides.file.with_suffix(".aside")
    rides.file.rename(moved)
    rides.operator.wait_for_line("no longer exists", 30)
    moved.rename(rides.file)
    rides.operator.wait_for_line("is valid again", 30)
    rides.file.write_bytes(b"\xff\xfe: [")
    eventually("the manifest is rejected", lambda: rides.condition("Progressing")[1] == "InvalidSpec", 30)
    assert rides.is_running("rides-1")
    assert rides.condition("Ready")[0] == "True"
