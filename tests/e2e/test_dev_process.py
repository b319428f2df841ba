"""The `kv-node dev` process: startup time, persistence, exit statuses and error messages."""

import contextlib
import json
import re
import signal
import socket
import statistics
import sys
import uuid
import zlib
from pathlib import Path

from harness.binaries import binary, clean_environment, log_messages, run
from harness.client import RawClient, create_table
from harness.dev import Dev


def run_until_exit(*arguments, prefix=()):
    """Runs kv-node, which must exit with one sentence on stderr. Returns (status, message)."""
    status, _, err = run(*prefix, binary("kv-node"), *arguments, seconds=20)
    lines = [line for line in log_messages(err) if line.startswith("kv-node: ")]
    assert len(lines) == 1 and lines[0].endswith("."), f"expected one sentence, got: {err}"
    return status, lines[0]


def test_starts_quickly_on_empty_directory(tmp_path, log_result):
    seconds = []
    for n in range(3):
        node = Dev(tmp_path, data_dir=tmp_path / f"data-{n}")
        seconds.append(node.start_seconds)
        node.client().list_tables()
        assert node.stop() == 0
    log_result(f"kv-node dev on an empty directory: {statistics.median(seconds) * 1000:.0f} ms to the first request (median of {len(seconds)})")
    # The bound is generous because test machines are busy.
    assert min(seconds) < 1


def test_data_survives_clean_and_unclean_restart(tmp_path, dev):
    data = tmp_path / "data"
    node = dev(data_dir=data)
    client = node.client()
    create_table(client, "table")
    for n in range(100):
        client.put_item(TableName="table", Item={"id": {"S": f"{n}"}, "pad": {"S": "x" * 1000}})
    assert node.stop() == 0
    node = dev(data_dir=data)
    client = node.client()
    assert client.scan(TableName="table", ConsistentRead=True)["Count"] == 100
    client.delete_item(TableName="table", Key={"id": {"S": "0"}})
    client.put_item(TableName="table", Item={"id": {"S": "last"}})
    node.kill()
    client = dev(data_dir=data).client()
    assert "Item" in client.get_item(TableName="table", Key={"id": {"S": "last"}}, ConsistentRead=True)
    assert client.scan(TableName="table", ConsistentRead=True)["Count"] == 100


def test_in_memory_data_is_lost_on_exit(dev):
    node = dev()
    create_table(node.client(), "table")
    assert node.stop() == 0
    assert dev().client().list_tables()["TableNames"] == []


def test_sigterm_and_sigint_exit_cleanly(dev):
    for number in (signal.SIGTERM, signal.SIGINT):
        node = dev()
        node.process.send_signal(number)
        assert node.process.wait() == 0


def test_port_in_use():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        address = f"127.0.0.1:{listener.getsockname()[1]}"
        status, message = run_until_exit("dev", "--in-memory", "--listen", address)
    assert status == 68 and address in message and "--listen" in message, (status, message)


def test_directory_without_permission(root, tmp_path):
    data = tmp_path / "data"
    data.mkdir(mode=0o555)
    # Another user might have no access to the program, so root gives up its right to write instead.
    unprivileged = ("setpriv", "--bounding-set=-dac_override", "--inh-caps=-dac_override")
    status, _, err = run(*unprivileged, binary("kv-node"), "dev", "--listen", "127.0.0.1:0", "--data-dir", data, seconds=20)
    assert status == 73 and f"no permission for {data}" in err and "--data-dir" in err, (status, err)


def test_directory_in_use(tmp_path, dev):
    dev(data_dir=tmp_path / "data")
    status, message = run_until_exit("dev", "--listen", "127.0.0.1:0", "--data-dir", tmp_path / "data")
    assert status == 69 and "in use by another process" in message, (status, message)


def test_directory_of_another_cluster(tmp_path, dev):
    dev(data_dir=tmp_path / "data").stop()
    config = tmp_path / "node.json"
    address = "127.0.0.1:0"
    config.write_text(
        json.dumps(
            {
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
        )
    )
    status, message = run_until_exit("run", "--config", config)
    assert status == 76 and "belongs to cluster" in message, (status, message)


def test_directory_of_newer_version(tmp_path, dev):
    dev(data_dir=tmp_path / "data").stop()
    identity = tmp_path / "data" / "identity"
    content = bytearray(identity.read_bytes())
    content[8] = 200
    content[52:] = zlib.crc32(content[:52]).to_bytes(4, "little")
    identity.write_bytes(content)
    status, message = run_until_exit("dev", "--listen", "127.0.0.1:0", "--data-dir", tmp_path / "data")
    assert status == 76 and "raised to version 200" in message and "newer build" in message, (status, message)
    assert identity.read_bytes() == bytes(content), "the newer version's identity file is unchanged"


def test_data_directory_is_a_file(tmp_path):
    (tmp_path / "file").write_text("")
    status, message = run_until_exit("dev", "--listen", "127.0.0.1:0", "--data-dir", tmp_path / "file")
    assert status != 0 and str(tmp_path / "file") in message, (status, message)


def test_invalid_command_line():
    status, _, err = run(binary("kv-node"), "dev", "--no-such-flag")
    assert status == 64 and "--no-such-flag" in err
    status, _, err = run(binary("kv-node"), "dev", "--in-memory", "--request-timeout", "300")
    assert status == 64 and "--request-timeout" in err and "1..=100" in err, "leaders do not allow longer timeouts"
    assert run(binary("kv-node"), "--help")[0] == 0


def test_raises_open_file_limit(dev):
    limits = Path(f"/proc/{dev(prefix=('prlimit', '--nofile=256:2048')).process.pid}/limits").read_text()
    assert re.search(r"^Max open files +2048 +2048 ", limits, re.MULTILINE), limits


def test_connection_limit_reserves_files_for_storage(tmp_path, dev):
    node = dev(data_dir=tmp_path / "data", prefix=("prlimit", "--nofile=256"))
    assert "allows only 64 client connections" in node.process.output()
    create_table(node.client(), "table")
    client = RawClient(node.url)
    client.put("table", "first", 1)
    host, port = node.address.split(":")
    with contextlib.ExitStack() as connections:
        # The excess connections fit in the kernel's accept queue.
        for _ in range(150):
            other = connections.enter_context(socket.create_connection((host, int(port)), 5))
            other.sendall(b"GET / HTTP/1.1\r\nhost: x\r\n\r\n")
        tables = set(tmp_path.rglob("*.sst"))
        puts = 0
        # Write until the storage engine has flushed a new file.
        while set(tmp_path.rglob("*.sst")) <= tables:
            client.put("table", f"{puts}", puts, pad={"S": "x" * 350_000})
            puts += 1
            assert puts < 1000, "the engine never flushes"
        client.put("table", "last", 2)
        assert client.get("table", "first") == 1


def test_aws_cli(dev):
    environment = clean_environment(
        AWS_ENDPOINT_URL=dev().url, AWS_ACCESS_KEY_ID="any", AWS_SECRET_ACCESS_KEY="any", AWS_DEFAULT_REGION="us-east-1", AWS_PAGER=""
    )

    def aws(*arguments):
        status, out, err = run(sys.executable, "-m", "awscli", "dynamodb", *arguments, env=environment)
        assert status == 0, err
        return json.loads(out) if out.strip() else None

    definition = ("--attribute-definitions", "AttributeName=id,AttributeType=S", "--key-schema", "AttributeName=id,KeyType=HASH")
    aws("create-table", "--table-name", "rides", "--billing-mode", "PAY_PER_REQUEST", *definition)
    aws("put-item", "--table-name", "rides", "--item", '{"id": {"S": "1"}, "city": {"S": "Paris"}}')
    read = aws("get-item", "--table-name", "rides", "--key", '{"id": {"S": "1"}}', "--consistent-read")
    assert read["Item"] == {"id": {"S": "1"}, "city": {"S": "Paris"}}
    assert aws("list-tables") == {"TableNames": ["rides"]}
