"""`operations.json` lists the support for each operation, and a node must agree with it.

The tables in docs/reference/dynamodb.md are generated from that file.
"""

import json
from pathlib import Path

from generate_inputs import model
from support.model_requests import Shapes
from harness.client import ApiError, RawClient, create_table
from harness.wait import eventually

HERE = Path(__file__).parent
OPERATIONS = json.loads((HERE / "operations.json").read_text())
TABLE = "rides"
NOT_OFFERED = ("is not offered here", "global tables version 2017.11.29 is not supported")
#: Parts of the errors for a resource that does not exist or a feature that is disabled.
NOT_FOUND = ("NotFoundException", "Bulk operation:", "Kinesis Streaming Destination:")


def test_every_operation_is_listed_once():
    listed = [entry["operation"] for entry in OPERATIONS]
    assert sorted(listed) == sorted([*model("dynamodb")["operations"], *model("dynamodbstreams")["operations"]])


def outcome(server, operation, parameters):
    """Returns (exception, message) of the response, or ("ok", "") if it is a success."""
    try:
        server.call(operation, **parameters)
    except ApiError as error:
        return error.name, error.message
    return "ok", ""


#: `test_backups.py` calls these.
BACKUP_OPERATIONS = {
    *("CreateBackup", "DescribeBackup", "ListBackups", "DeleteBackup", "RestoreTableFromBackup"),
    *("UpdateContinuousBackups", "DescribeContinuousBackups", "RestoreTableToPointInTime"),
    *("ExportTableToPointInTime", "DescribeExport", "ListExports", "ImportTable", "DescribeImport", "ListImports"),
}
KEY = {"id": {"S": "1"}}
ON_TABLE = {"TableName": TABLE}
STATEMENT = {"Statement": f"SELECT * FROM {TABLE} WHERE id = '1'"}
#: Requests that succeed only if the operation is implemented. They are sent in this order. Stream
#: requests are built in the test, because they depend on each other's responses.
REQUESTS = {
    "PutItem": ON_TABLE | {"Item": KEY},
    "GetItem": ON_TABLE | {"Key": KEY},
    "UpdateItem": ON_TABLE | {"Key": KEY, "UpdateExpression": "SET v = :v", "ExpressionAttributeValues": {":v": {"N": "1"}}},
    "Query": ON_TABLE | {"KeyConditionExpression": "id = :id", "ExpressionAttributeValues": {":id": {"S": "1"}}},
    "Scan": ON_TABLE,
    "BatchGetItem": {"RequestItems": {TABLE: {"Keys": [KEY]}}},
    "BatchWriteItem": {"RequestItems": {TABLE: [{"PutRequest": {"Item": KEY}}]}},
    "TransactGetItems": {"TransactItems": [{"Get": ON_TABLE | {"Key": KEY}}]},
    "TransactWriteItems": {"TransactItems": [{"Put": ON_TABLE | {"Item": KEY}}]},
    "ExecuteTransaction": {"TransactStatements": [STATEMENT]},
    "ExecuteStatement": STATEMENT,
    "BatchExecuteStatement": {"Statements": [STATEMENT]},
    "DeleteItem": ON_TABLE | {"Key": KEY},
    "CreateTable": {
        "TableName": "another",
        "AttributeDefinitions": [{"AttributeName": "id", "AttributeType": "S"}],
        "KeySchema": [{"AttributeName": "id", "KeyType": "HASH"}],
        "BillingMode": "PAY_PER_REQUEST",
        "VectorIndexes": [
            {
                "IndexName": "near",
                "VectorAttribute": {"AttributeName": "v"},
                "Dimensions": 1,
                "DistanceFunction": "EUCLIDEAN",
                "Projection": {"ProjectionType": "ALL"},
            }
        ],
    },
    "SearchVectors": {"TableName": "another", "IndexName": "near", "SearchVector": [{"N": "1"}], "TopK": 1},
    "UpdateTable": ON_TABLE | {"StreamSpecification": {"StreamEnabled": True, "StreamViewType": "NEW_IMAGE"}},
    "DescribeTable": ON_TABLE,
    "ListTables": {},
    "DescribeLimits": {},
    "DescribeEndpoints": {},
    "UpdateTimeToLive": ON_TABLE | {"TimeToLiveSpecification": {"Enabled": True, "AttributeName": "t"}},
    "DescribeTimeToLive": ON_TABLE,
    "UpdateContributorInsights": ON_TABLE | {"ContributorInsightsAction": "ENABLE"},
    "DescribeContributorInsights": ON_TABLE,
    "ListContributorInsights": {},
}


def test_supported_operations_work(dev):
    server = dev()
    client = server.client()
    create_table(client, TABLE)
    listed = {entry["operation"] for entry in OPERATIONS if entry["support"] == "supported"}
    tables, streams = RawClient(server.address), RawClient(server.address, service="dynamodbstreams")
    responses = {}
    for operation, parameters in REQUESTS.items():
        responses[operation] = tables.call(operation, **parameters)
        if operation == "CreateTable":
            client.get_waiter("table_exists").wait(TableName="another", WaiterConfig={"Delay": 1, "MaxAttempts": 30})
        if operation == "UpdateTable":
            eventually("the table is active again", lambda: client.describe_table(**ON_TABLE)["Table"]["TableStatus"] == "ACTIVE", 30)
    assert responses["GetItem"]["Item"] == KEY and responses["Query"]["Count"] == 1, responses
    assert responses["ExecuteStatement"]["Items"] == [KEY], responses
    assert responses["DescribeContributorInsights"]["ContributorInsightsStatus"] == "ENABLED", responses
    assert [entry["TableName"] for entry in responses["ListContributorInsights"]["ContributorInsightsSummaries"]] == [TABLE], responses
    client.get_waiter("table_exists").wait(TableName="another", WaiterConfig={"Delay": 1, "MaxAttempts": 30})
    assert responses["SearchVectors"] == {"SearchResults": []}, responses
    arn = responses["DescribeTable"]["Table"]["TableArn"]
    tables.call("TagResource", ResourceArn=arn, Tags=[{"Key": "a", "Value": "b"}])
    assert tables.call("ListTagsOfResource", ResourceArn=arn)["Tags"] == [{"Key": "a", "Value": "b"}]
    tables.call("UntagResource", ResourceArn=arn, TagKeys=["a"])
    statement = {"Effect": "Deny", "Principal": "*", "Action": "dynamodb:DeleteItem", "Resource": arn}
    policy = json.dumps({"Statement": statement})
    revision = tables.call("PutResourcePolicy", ResourceArn=arn, Policy=policy)["RevisionId"]
    stored = tables.call("GetResourcePolicy", ResourceArn=arn)
    assert (json.loads(stored["Policy"]), stored["RevisionId"]) == ({"Version": "2008-10-17", "Statement": [statement]}, revision)
    assert outcome(tables, "DeleteItem", ON_TABLE | {"Key": KEY})[0] == "AccessDeniedException"
    assert tables.call("DeleteResourcePolicy", ResourceArn=arn) == {"RevisionId": revision}
    tables.call("DeleteTable", TableName="another")
    stream = streams.call("ListStreams")["Streams"][0]["StreamArn"]
    shards = streams.call("DescribeStream", StreamArn=stream)["StreamDescription"]["Shards"]
    iterator = streams.call("GetShardIterator", StreamArn=stream, ShardId=shards[0]["ShardId"], ShardIteratorType="TRIM_HORIZON")
    assert "Records" in streams.call("GetRecords", ShardIterator=iterator["ShardIterator"])
    called_directly = {"TagResource", "ListTagsOfResource", "UntagResource", "DeleteTable", "ListStreams", "DescribeStream", "GetShardIterator", "GetRecords"}
    policy_operations = {"PutResourcePolicy", "GetResourcePolicy", "DeleteResourcePolicy"}
    assert listed == set(REQUESTS) | called_directly | policy_operations | BACKUP_OPERATIONS
    tables.close()
    streams.close()


def test_unsupported_operations_respond_as_documented(dev):
    server = dev()
    create_table(server.client(), TABLE)
    arn = server.client().describe_table(TableName=TABLE)["Table"]["TableArn"]
    mismatches = []
    for service in ("dynamodb", "dynamodbstreams"):
        shapes = Shapes(service)
        connection = RawClient(server.address, service=service)
        for entry in OPERATIONS:
            operation = entry["operation"]
            if operation not in shapes.operations or entry["support"] == "supported":
                continue
            parameters = shapes.base(shapes.input(operation))
            members = shapes.shapes[shapes.input(operation)]["members"]
            parameters |= {name: TABLE for name in ("TableName", "GlobalTableName") if name in members}
            parameters |= {name: arn for name in ("TableArn", "ResourceArn") if name in parameters}
            name, message = outcome(connection, operation, parameters)
            rejected = any(text in message for text in NOT_OFFERED)
            not_found = any(word in name + message for word in NOT_FOUND)
            as_documented = {
                "disabled": name == "ok",
                "not found": not_found and not rejected,
                "rejected": rejected,
            }[entry["support"]]
            if not as_documented:
                mismatches.append((operation, entry["support"], name, message))
        connection.close()
    assert not mismatches, mismatches
