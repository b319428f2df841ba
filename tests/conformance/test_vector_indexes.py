"""Vector indexes of `kv-node dev` through boto3: searches, and the phases of a new index."""

import math
import random
import time

import pytest
from botocore.exceptions import ClientError

from harness.client import dynamodb
from harness.wait import eventually

DIMENSIONS = 16
ITEMS = 300
#: How often programs written for DynamoDB poll the status of an index.
POLL_SECONDS = 5


def numbers(vector):
    return [{"N": repr(one)} for one in vector]


def index(name, distance, **more):
    return {
        "IndexName": name,
        "VectorAttribute": {"AttributeName": "v"},
        "Dimensions": DIMENSIONS,
        "DistanceFunction": distance,
        "Projection": {"ProjectionType": "KEYS_ONLY"},
    } | more


def create_table(client, name, *indexes):
    options = {"VectorIndexes": list(indexes)} if indexes else {}
    client.create_table(
        TableName=name,
        AttributeDefinitions=[{"AttributeName": "id", "AttributeType": "S"}],
        KeySchema=[{"AttributeName": "id", "KeyType": "HASH"}],
        BillingMode="PAY_PER_REQUEST",
        **options,
    )
    client.get_waiter("table_exists").wait(TableName=name, WaiterConfig={"Delay": 1, "MaxAttempts": 20})


def put_vectors(client, table, count):
    """Writes random vectors and returns them by ID.

    The components are halves of small integers, so that their sums are exact in any order.
    """
    rng = random.Random(7)
    vectors = {f"{n:04}": [rng.randint(-20, 20) / 2 for _ in range(DIMENSIONS)] for n in range(count)}
    for key, vector in vectors.items():
        client.put_item(TableName=table, Item={"id": {"S": key}, "v": {"L": numbers(vector)}})
    return vectors


def search(client, table, name, vector, top):
    response = client.search_vectors(TableName=table, IndexName=name, SearchVector=numbers(vector), TopK=top)
    return [(one["Item"]["id"]["S"], one["Score"]) for one in response["SearchResults"]]


def dot(a, b):
    return sum(x * y for x, y in zip(a, b, strict=True))


DISTANCES = {
    "EUCLIDEAN": lambda a, b: math.dist(a, b),
    "COSINE": lambda a, b: 1 - dot(a, b) / math.sqrt(dot(a, a) * dot(b, b)),
    "DOT_PRODUCT": lambda a, b: -dot(a, b),
}


@pytest.fixture
def client(dev):
    return dynamodb(dev().url)


def test_search_matches_brute_force(client):
    create_table(client, "near", *(index(f"by_{distance}", distance) for distance in DISTANCES))
    vectors = put_vectors(client, "near", ITEMS)
    query = [1.5] * DIMENSIONS
    for distance, measure in DISTANCES.items():
        found = search(client, "near", f"by_{distance}", query, 50)
        wanted = sorted(measure(query, vector) for vector in vectors.values())[:50]
        sign = -1 if distance == "DOT_PRODUCT" else 1
        assert [sign * score for _, score in found] == pytest.approx(wanted, rel=1e-6), distance
        assert all(measure(query, vectors[key]) == pytest.approx(sign * score, rel=1e-6) for key, score in found), distance
    client.update_item(TableName="near", Key={"id": {"S": found[0][0]}}, UpdateExpression="REMOVE v")
    assert search(client, "near", "by_DOT_PRODUCT", query, 1)[0] == found[1]


@pytest.mark.part("processes")
def test_added_index_goes_through_dynamodb_phases(client):
    create_table(client, "later")
    vectors = put_vectors(client, "later", 40)

    def update(**action):
        return client.update_table(TableName="later", VectorIndexUpdates=[action])["TableDescription"]

    def state():
        table = client.describe_table(TableName="later")["Table"]
        one = table.get("VectorIndexes", [{}])[0]
        return table["TableStatus"], one.get("IndexStatus"), one.get("Backfilling")

    def assert_search_fails(text):
        arguments = {"client": client, "table": "later", "name": "vix", "vector": [1.0] * DIMENSIONS, "top": 1}
        assert_fails("ValidationException", text, search, **arguments)

    def assert_fails(code, text, call, **options):
        with pytest.raises(ClientError) as error:
            call(**options)
        assert (error.value.response["Error"]["Code"], text in str(error.value)) == (code, True), error.value

    assert update(Create=index("vix", "EUCLIDEAN"))["TableStatus"] == "UPDATING"
    assert state() == ("UPDATING", "CREATING", False)
    assert_fails("ResourceInUseException", "in resource allocation phase", update, Delete={"IndexName": "vix"})
    assert_fails("LimitExceededException", "Only 1 online index", update, Create=index("another", "COSINE"))
    seen = set()
    while (now := state()) != ("ACTIVE", "ACTIVE", None):
        if now == ("ACTIVE", "CREATING", True) and now not in seen:
            assert_fails("ResourceInUseException", "Cannot delete table while indexes", client.delete_table, TableName="later")
            assert_search_fails("Cannot search backfilling vector index: vix")
            client.put_item(TableName="later", Item={"id": {"S": "late"}, "v": {"L": numbers([9.0] * DIMENSIONS)}})
        seen.add(now)
        assert len(seen) < 4, seen
        time.sleep(POLL_SECONDS)
    assert ("ACTIVE", "CREATING", True) in seen, seen
    found = search(client, "later", "vix", [9.0] * DIMENSIONS, 100)
    assert found[0] == ("late", 0.0) and {key for key, _ in found} == vectors.keys() | {"late"}

    update(Delete={"IndexName": "vix"})
    eventually("the index is deleted", lambda: state() == ("ACTIVE", None, None), 30)
    assert_search_fails("does not have the specified index: vix")
    client.put_item(TableName="later", Item={"id": {"S": "no vector"}, "v": {"S": "free again"}})


def test_deleting_index_cancels_backfill(client):
    create_table(client, "cancelled")
    put_vectors(client, "cancelled", 5)
    client.update_table(TableName="cancelled", VectorIndexUpdates=[{"Create": index("vix", "COSINE")}])
    eventually("the index is backfilling", lambda: client.describe_table(TableName="cancelled")["Table"]["TableStatus"] == "ACTIVE", 30)
    client.update_table(TableName="cancelled", VectorIndexUpdates=[{"Delete": {"IndexName": "vix"}}])

    def is_deleted():
        table = client.describe_table(TableName="cancelled")["Table"]
        return "VectorIndexes" not in table and table["TableStatus"] == "ACTIVE"

    eventually("the index is deleted", is_deleted, 30)
    client.delete_table(TableName="cancelled")
