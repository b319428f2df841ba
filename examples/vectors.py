"""Finds the nearest drivers with a vector index. docs/vector-search.md explains the program.

Usage: vectors.py ENDPOINT
"""

import sys

import boto3

DRIVERS = {"dag": ("Oslo", 3, 4), "eva": ("Oslo", 0, 1), "finn": ("Oslo", 9, 9), "gus": ("Paris", 0, 0)}


def vector(*components):
    return [{"N": str(component)} for component in components]


def create_table(client):
    client.create_table(
        TableName="drivers",
        BillingMode="PAY_PER_REQUEST",
        KeySchema=[{"AttributeName": "id", "KeyType": "HASH"}],
        AttributeDefinitions=[{"AttributeName": name, "AttributeType": "S"} for name in ("id", "city")],
        VectorIndexes=[
            {
                "IndexName": "nearby",
                "VectorAttribute": {"AttributeName": "position"},
                "Dimensions": 2,
                "DistanceFunction": "EUCLIDEAN",
                "SearchSchema": [{"AttributeName": "city", "SearchSchemaElementType": "HASH"}],
                "Projection": {"ProjectionType": "KEYS_ONLY"},
            }
        ],
    )
    client.get_waiter("table_exists").wait(TableName="drivers", WaiterConfig={"Delay": 1})


def main(endpoint):
    keys = {"aws_access_key_id": "x", "aws_secret_access_key": "x"}
    client = boto3.client("dynamodb", endpoint_url=endpoint, region_name="us-east-1", **keys)
    create_table(client)
    for name, (city, x, y) in DRIVERS.items():
        client.put_item(TableName="drivers", Item={"id": {"S": name}, "city": {"S": city}, "position": {"L": vector(x, y)}})
    response = client.search_vectors(
        TableName="drivers",
        IndexName="nearby",
        SearchVector=vector(0, 0),
        TopK=2,
        SearchConditionExpression="city = :city",
        ExpressionAttributeValues={":city": {"S": "Oslo"}},
    )
    print("Drivers near the station in Oslo:")
    for result in response["SearchResults"]:
        print(f"  {result['Item']['id']['S']} at a distance of {result['Score']}")
    client.delete_table(TableName="drivers")


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    main(sys.argv[1])
