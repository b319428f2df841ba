"""The kv-node image runs a single node in Docker, without Kubernetes."""

import json
import os
import subprocess

import pytest
from harness.wait import eventually
from kube.kind import BIN, ROOT, run

pytestmark = pytest.mark.kind

TABLE = {
    "TableName": "rides",
    "BillingMode": "PAY_PER_REQUEST",
    "AttributeDefinitions": [{"AttributeName": "id", "AttributeType": "S"}],
    "KeySchema": [{"AttributeName": "id", "KeyType": "HASH"}],
}
ITEM = {"id": {"S": "1"}}


@pytest.fixture(scope="module")
def image(tmp_path_factory):
    """Loads the image with a tag of its own, because the Docker daemon may be the user's."""
    folder, tag = tmp_path_factory.mktemp("images"), f"test-{os.getpid()}"
    run(ROOT / "scripts/images", "--allow-unoptimized", "--bin", BIN, "--out", folder, "--tag", tag)
    run("docker", "load", "--input", folder / "kv-node.tar")
    yield f"ringkv/kv-node:{tag}"
    run("docker", "rmi", "--force", f"ringkv/kv-node:{tag}")


def call(kind, network, address, operation, parameters):
    """Sends a request from another container, and waits for the node to start if necessary."""
    curl = ("docker", "run", "--rm", f"--network={network}", "--entrypoint=curl", kind.versions["node_image"], "--silent", "--fail")
    signature = ("--user", "any:any", "--aws-sigv4", "aws:amz:us-east-1:dynamodb")
    headers = ("-H", "Content-Type: application/x-amz-json-1.0", "-H", f"X-Amz-Target: DynamoDB_20120810.{operation}")
    command = (*curl, *signature, *headers, "--data", json.dumps(parameters), f"http://{address}")
    return json.loads(eventually(f"a response to {operation}", lambda: run(*command, check=False), 30, every=0.2))


def write_item(*target):
    call(*target, "CreateTable", TABLE)
    call(*target, "PutItem", {"TableName": "rides", "Item": ITEM})


def read_item(*target):
    return call(*target, "GetItem", {"TableName": "rides", "Key": ITEM, "ConsistentRead": True})["Item"]


def assert_dev_serves(kind, image, options):
    container = run("docker", "run", "--detach", "--publish=127.0.0.1::8000", image, "dev", *options).strip()
    try:
        target = (kind, "host", run("docker", "port", container, "8000").strip())
        write_item(*target)
        assert read_item(*target) == ITEM
        run("docker", "kill", "--signal=TERM", container)
        assert run("docker", "wait", container).strip() == "0"
    finally:
        subprocess.run(["docker", "logs", container], check=False)
        run("docker", "rm", "--force", container)


@pytest.mark.parametrize("options", [(), ("--in-memory",)], ids=["on-disk", "in-memory"])
def test_dev_serves_with_the_defaults_of_a_container(kind, image, options):
    assert_dev_serves(kind, image, options)


def test_the_compose_example_keeps_its_data_in_a_new_container(kind, image):
    has_plugin = subprocess.run(["docker", "compose", "version"], capture_output=True).returncode == 0
    program = ("docker", "compose") if has_plugin else ("docker-compose",)
    project = f"ringkv-test-{os.getpid()}"

    def compose(*arguments):
        env = os.environ | {"RINGKV_IMAGE": image, "RINGKV_PORT": "0"}
        return run(*program, "--project-name", project, "--file", ROOT / "examples/compose.yaml", *arguments, env=env)

    try:
        compose("up", "--detach")
        write_item(kind, f"{project}_default", "ringkv:8000")
        compose("down")
        compose("up", "--detach")
        assert read_item(kind, "host", compose("port", "ringkv", "8000").strip()) == ITEM
    finally:
        compose("down", "--volumes")
