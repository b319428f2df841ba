"""The web console's server, through plain HTTP. test_console_browser.py drives its pages."""

import hashlib
import http.client
import json
import re
import signal
import socket
from base64 import b64encode

import pytest
from harness.binaries import binary, run
from harness.client import create_table
from harness.console import ACCOUNT, Console
from harness.process import Process
from harness.wait import eventually

TABLE = "rides"
KEY = {"id": {"S": "private-key"}}


@pytest.fixture
def node(dev):
    node = dev("--console", "127.0.0.1:0", "--shared-db")
    create_table(node.client(), TABLE)
    node.client().put_item(TableName=TABLE, Item=KEY)
    return node


def test_only_the_consoles_own_page_gets_data(node):
    console = Console(node.process)
    assert re.fullmatch(r"http://127\.0\.0\.1:\d+/#token=[0-9a-f]{64}", console.link)
    token = {"Authorization": f"Bearer {console.token}"}
    port = console.address.split(":")[1]
    for status, method, path, headers in [
        (200, "POST", "/api/Tables", token),
        (200, "POST", "/api/Tables", token | {"Host": "localhost:1", "Origin": "http://localhost:1"}),
        (401, "POST", "/api/Tables", {}),
        (401, "POST", "/api/Session", {}),
        (401, "POST", f"/api/Tables?token={console.token}", {"Cookie": f"token={console.token}"}),
        (401, "POST", "/api/Tables", {"Authorization": f"Bearer {'0' * 64}"}),
        (403, "POST", "/api/Tables", token | {"Host": f"rebound.example:{port}"}),
        (403, "POST", "/api/Tables", token | {"Origin": "http://127.0.0.1:1"}),
        (403, "POST", "/api/Tables", token | {"Origin": "null"}),
        (403, "GET", "/", {"Host": f"rebound.example:{port}"}),
        (403, "OPTIONS", "/api/Tables", {"Origin": "http://example.com", "Access-Control-Request-Method": "POST"}),
        (405, "GET", "/api/Tables", token),
        (404, "GET", "/../Cargo.toml", token),
        (404, "POST", "/api/DrainNode", token),
    ]:
        found, response_headers, body = console.request(method, path, "{}", **headers)
        assert found == status, (method, path, headers, body)
        assert (TABLE.encode() in body) == (status == 200)
        assert not [name for name in response_headers if name.lower().startswith(("access-control", "set-cookie"))]
        assert "frame-ancestors 'none'" in response_headers["Content-Security-Policy"]

    _, headers, page = console.request("GET", "/")
    [import_map] = re.findall(rb"<script[^>]*>([^<]+)</script>", page)
    digest = b64encode(hashlib.sha256(import_map).digest()).decode()
    assert headers["Content-Security-Policy"].startswith(f"default-src 'self'; script-src 'self' 'sha256-{digest}';")


def test_bad_calls_get_an_error_and_change_nothing(node):
    console = Console(node.process)
    token = {"Authorization": f"Bearer {console.token}"}
    for method in "Nodes", "Partitions", "Heat", "Conflicts", "Tables", "Table", "Dynamo":
        for body in "", "[[" * 10_000, '{"offset": -1}':
            status, _, response = console.request("POST", f"/api/{method}", body, **token)
            assert status == 400 and json.loads(response)["message"], (method, body[:20])
    assert console.request("POST", "/api/Tables", " " * (6 * 2**20 + 1), **token)[0] == 413
    assert console.call("Partitions", offset=2**63)["partitions"] == []
    for operation in "DeleteTable", "PutResourcePolicy", "BatchWriteItem":
        assert console.dynamo(operation, TableName=TABLE) == (400, {"message": "operation: is not available in the console"})
    assert console.dynamo("Scan", TableName=TABLE)[1]["Items"] == [KEY]


def test_connections_without_the_token_do_not_displace_those_with_it(node):
    console = Console(node.process)
    own = http.client.HTTPConnection(console.address, timeout=30)

    def call():
        own.request("POST", "/api/Tables", "{}", {"Authorization": f"Bearer {console.token}"})
        assert json.load(own.getresponse())["total"] == 1

    call()
    others = [socket.create_connection((own.host, own.port), 20) for _ in range(300)]
    assert others[0].recv(1) == b"", "the oldest connection is closed"
    call()
    for other in others:
        other.close()


def test_a_resource_policy_applies_to_the_console(node):
    arn = node.client().describe_table(TableName=TABLE)["Table"]["TableArn"]
    user = {"AWS": f"arn:aws:iam::{ACCOUNT}:user/ringkv/console"}
    statement = {"Effect": "Deny", "Principal": user, "Action": "dynamodb:Scan", "Resource": arn}
    node.client().put_resource_policy(ResourceArn=arn, Policy=json.dumps({"Version": "2012-10-17", "Statement": [statement]}))
    status, error = Console(node.process).dynamo("Scan", TableName=TABLE)
    assert status == 400 and error["__type"].endswith("AccessDeniedException")
    assert node.client().scan(TableName=TABLE)["Count"] == 1


def test_a_dev_node_lists_the_tables_of_every_key_and_region(dev):
    node = dev("--console", "127.0.0.1:0")
    for key, region in ("one", "us-east-1"), ("two", "eu-west-1"):
        create_table(node.client(access_key=key, region=region), TABLE)
    console = Console(node.process)
    accounts = [table["account"] for table in console.call("Tables")["tables"]]
    assert accounts == [f"{ACCOUNT}/one/us-east-1", f"{ACCOUNT}/two/eu-west-1"]
    assert ":eu-west-1:" in console.dynamo("DescribeTable", accounts[1], TableName=TABLE)[1]["Table"]["TableArn"]
    status, _, error = run(binary("kv-node"), "dev", "--in-memory", "--listen", "127.0.0.1:0", "--console", console.address)
    assert status == 68 and console.address in error


@pytest.mark.part("processes")
def test_a_cluster_has_a_console_that_outlasts_its_quorum(cluster, tmp_path):
    rides = cluster()
    rides.start()
    create_table(rides.client(), TABLE)
    console = Console(rides.operator)
    eventually("all partitions are healthy", lambda: list(console.call("Cluster")["health"]) == ["healthy"], 60, every=0.2)
    assert console.call("Resource")["status"]["nodesUp"] == 3
    assert console.dynamo("PutItem", TableName=TABLE, Item=KEY)[0] == 200

    command = (binary("kv-operator"), "local", "console", "--dir", rides.dir, "--port", "0")
    reader = Console(Process(command, tmp_path / "console.log"))
    assert reader.token != console.token and reader.call("Session")["allowWrites"] is False
    for operation, parameters in [
        ("PutItem", {"TableName": TABLE, "Item": KEY | {"a": {"S": "b"}}}),
        ("DeleteItem", {"TableName": TABLE, "Key": KEY}),
        ("ExecuteStatement", {"Statement": f"DELETE FROM {TABLE} WHERE id = ?", "Parameters": [KEY["id"]]}),
    ]:
        status, error = reader.try_call("Dynamo", account=ACCOUNT, operation=operation, input=parameters, allowWrites=True)
        assert status == 400 and error["__type"].endswith("AccessDeniedException"), operation
    assert reader.dynamo("ExecuteStatement", Statement=f"SELECT * FROM {TABLE}", ConsistentRead=True)[1]["Items"] == [KEY]

    def audited():
        lines = [line for name in rides.names for line in (rides.node_dir(name) / "log").read_text().splitlines()]
        assert not any("private-key" in line for line in lines)
        records = [json.loads(line) for line in lines if '"reason":"console"' in line]
        return {(it["key_id"], it["resource"], it.get("detail", it["operation"]), it["outcome"]) for it in records}

    outcomes = {"PutItem": "Success", "SELECT": "Success", "DELETE": "AccessDeniedException"}
    eventually("the audit records", lambda: audited() >= {("ringkv/console", TABLE, *pair) for pair in outcomes.items()})
    saved = [path for path in rides.dir.glob("**/*log*") if path.is_file()]
    assert saved and not any(console.token.encode() in path.read_bytes() for path in saved)

    # The console has been following the metadata leader, which now hangs.
    leader = console.call("Cluster")["source"]["node"]
    hung = [leader, next(name for name in rides.names if name != leader)]
    for name in hung:
        rides.send_signal(name, signal.SIGSTOP)
    eventually("all partitions are unavailable", lambda: list(console.call("Partitions")["health"]) == ["unavailable"], 90, every=0.5)
    source = console.call("Cluster")["source"]
    assert source["node"] not in hung and not source["hasReports"] and source["ageMs"] > 0
    assert sorted(f"rides-{node['id']}" for node in console.call("Nodes", steps=1) if "error" in node) == sorted(hung)
    assert console.call("Tables")["total"] == 1 and not console.call("Jobs")["hasReports"]
    assert console.try_call("Heat", periodMs=60_000)[0] == 503

    for name in hung:
        rides.send_signal(name, signal.SIGCONT)
    eventually("the console has found the leader", lambda: console.call("Cluster")["source"]["hasReports"], 90, every=0.5)
