"""A pytest suite that starts its own ringkv node. `kv-node` must be in PATH."""

import subprocess
import uuid

import boto3
import pytest


@pytest.fixture(scope="session")
def endpoint():
    command = ["kv-node", "dev", "--in-memory", "--listen", "127.0.0.1:0"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as node:
        try:
            # The node prints "listening on http://127.0.0.1:PORT" when it is ready.
            yield node.stdout.readline().split()[-1]
        finally:
            node.terminate()


@pytest.fixture
def dynamodb(endpoint):
    """A client with a new access key, so that each test starts without tables."""
    return boto3.resource(
        "dynamodb",
        endpoint_url=endpoint,
        region_name="us-east-1",
        aws_access_key_id=uuid.uuid4().hex,
        aws_secret_access_key="any",
    )


@pytest.mark.parametrize("city", ["Oslo", "Paris"])
def test_stores_a_ride(dynamodb, city):
    table = dynamodb.create_table(
        TableName="rides",
        BillingMode="PAY_PER_REQUEST",
        AttributeDefinitions=[{"AttributeName": "id", "AttributeType": "S"}],
        KeySchema=[{"AttributeName": "id", "KeyType": "HASH"}],
    )
    table.put_item(Item={"id": "1", "city": city})
    assert table.get_item(Key={"id": "1"})["Item"]["city"] == city
