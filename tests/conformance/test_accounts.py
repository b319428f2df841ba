"""Tables are scoped by access key and region, as in DynamoDB Local, unless `--shared-db` is set."""

import pytest
from harness.client import create_table, dynamodb


def tables(node, access_key="one", region="us-east-1"):
    return dynamodb(node.url, access_key=access_key, region=region).list_tables()["TableNames"]


def test_each_key_and_region_has_its_own_tables(dev):
    node = dev()
    one = dynamodb(node.url, access_key="one")
    created = create_table(one, "things")
    assert created["TableArn"] == "arn:aws:dynamodb:us-east-1:000000000000:table/things"
    one.put_item(TableName="things", Item={"id": {"S": "a"}})
    assert tables(node) == ["things"]
    assert tables(node, access_key="two") == []
    assert tables(node, region="eu-west-1") == []
    two = dynamodb(node.url, access_key="two")
    with pytest.raises(two.exceptions.ResourceNotFoundException):
        two.get_item(TableName="things", Key={"id": {"S": "a"}})
    # The same name under another key is a different table.
    create_table(two, "things")
    assert "Item" not in two.get_item(TableName="things", Key={"id": {"S": "a"}})
    two.delete_table(TableName="things")
    assert one.get_item(TableName=created["TableArn"], Key={"id": {"S": "a"}})["Item"] == {"id": {"S": "a"}}


def test_shared_db_shares_tables_across_keys_and_regions(dev):
    node = dev("--shared-db")
    create_table(dynamodb(node.url, access_key="one"), "things")
    assert tables(node, access_key="two", region="eu-west-1") == ["things"]


def test_rejects_overlong_access_key(dev):
    client = dynamodb(dev().url, access_key="x" * 129)
    with pytest.raises(client.exceptions.ClientError) as caught:
        client.list_tables()
    assert caught.value.response["Error"]["Code"] == "UnrecognizedClientException"
