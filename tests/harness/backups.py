"""Backups, restores, exports and imports through the DynamoDB API. Each waits for its outcome."""

import json
import time

from botocore.exceptions import ClientError

from .wait import eventually

SECONDS = 180
ID_KEY = {"AttributeDefinitions": [{"AttributeName": "id", "AttributeType": "S"}], "KeySchema": [{"AttributeName": "id", "KeyType": "HASH"}]}


def error_of(call, **parameters):
    """Makes a request that must fail, and returns the exception's name and message."""
    try:
        response = call(**parameters)
    except ClientError as error:
        return error.response["Error"]["Code"], error.response["Error"]["Message"]
    raise AssertionError(f"the request succeeded: {response}")


def in_order(items):
    return sorted(items, key=lambda item: json.dumps(item, sort_keys=True, default=repr))


def scan(client, table, **options):
    """Returns all items of a table or an index, in an order that depends only on the items."""
    pages = client.get_paginator("scan").paginate(TableName=table, ConsistentRead="IndexName" not in options, **options)
    return in_order(item for page in pages for item in page["Items"])


def put_all(client, table, items):
    for start in range(0, len(items), 25):
        left = {table: [{"PutRequest": {"Item": item}} for item in items[start : start + 25]]}
        while left:
            left = client.batch_write_item(RequestItems=left)["UnprocessedItems"]


def _finished(describe, is_running):
    last = None

    def check():
        nonlocal last
        last = describe()
        return not is_running(last)

    eventually(lambda: f"the end of {last}", check, SECONDS, every=0.1)
    return last


def wait_for_backup(client, arn):
    """Waits until a backup is available, and returns its description."""
    found = _finished(lambda: client.describe_backup(BackupArn=arn)["BackupDescription"], lambda d: d["BackupDetails"]["BackupStatus"] == "CREATING")
    assert found["BackupDetails"]["BackupStatus"] == "AVAILABLE", found
    return found


def start_backup(client, table, name="test"):
    return client.create_backup(TableName=table, BackupName=name)["BackupDetails"]["BackupArn"]


def back_up(client, table, name="test"):
    """Returns the ARN of a new, available backup."""
    arn = start_backup(client, table, name)
    wait_for_backup(client, arn)
    return arn


def wait_for_table(client, table):
    """Waits until a table is no longer being created, and returns its description."""
    return _finished(lambda: client.describe_table(TableName=table)["Table"], lambda found: found["TableStatus"] == "CREATING")


def restore(client, arn, target, **overrides):
    """Restores a backup, and returns the items of the new table."""
    client.restore_table_from_backup(BackupArn=arn, TargetTableName=target, **overrides)
    wait_for_table(client, target)
    return scan(client, target)


def enable_recovery(client, table, **more):
    client.update_continuous_backups(TableName=table, PointInTimeRecoverySpecification={"PointInTimeRecoveryEnabled": True, **more})


def window(client, table):
    return client.describe_continuous_backups(TableName=table)["ContinuousBackupsDescription"]["PointInTimeRecoveryDescription"]


def mark():
    """Returns a time in seconds that follows all earlier requests and precedes all later ones."""
    ms = int(time.time() * 1000) + 2
    eventually("the time has passed", lambda: time.time() * 1000 > ms + 2, every=0.001)
    return ms / 1000


def wait_until_restorable(client, table, seconds):
    """Waits until the latest restorable time of a table has reached `seconds`."""
    _finished(lambda: window(client, table), lambda found: found["LatestRestorableDateTime"].timestamp() < seconds)


def protect(client, table):
    """Enables point-in-time recovery, and waits until the present is in the recovery window."""
    enable_recovery(client, table)
    wait_until_restorable(client, table, mark())


def delete_protected(client, table):
    """Deletes a table as soon as the first scan of its point-in-time recovery allows that."""

    def is_deleted():
        try:
            return client.delete_table(TableName=table)
        except client.exceptions.ResourceInUseException as error:
            assert "is being backed up" in str(error), error

    eventually(f"the first scan of {table} to end", is_deleted, SECONDS, every=0.1)


def export(client, table, bucket, **options):
    """Returns the description of a finished export."""
    table_arn = client.describe_table(TableName=table)["Table"]["TableArn"]
    return wait_for_export(client, client.export_table_to_point_in_time(TableArn=table_arn, S3Bucket=bucket, **options))


def wait_for_export(client, response):
    arn = response["ExportDescription"]["ExportArn"]
    return _finished(lambda: client.describe_export(ExportArn=arn)["ExportDescription"], lambda found: found["ExportStatus"] == "IN_PROGRESS")


def data_prefix(description):
    """Returns the prefix of the data files of a completed full export."""
    assert description["ExportStatus"] == "COMPLETED", description
    return description["ExportManifest"].replace("manifest-summary.json", "data/")


def import_request(table, bucket, prefix, definition=ID_KEY, **options):
    parameters = {"TableName": table, "BillingMode": "PAY_PER_REQUEST", **definition}
    source = {"S3Bucket": bucket, "S3KeyPrefix": prefix}
    return {"S3BucketSource": source, "InputFormat": "DYNAMODB_JSON", "TableCreationParameters": parameters} | options


def wait_for_import(client, response):
    arn = response["ImportTableDescription"]["ImportArn"]
    return _finished(lambda: client.describe_import(ImportArn=arn)["ImportTableDescription"], lambda found: found["ImportStatus"] == "IN_PROGRESS")


def import_table(client, *arguments, **options):
    """Takes the arguments of `import_request`, and describes the finished import."""
    return wait_for_import(client, client.import_table(**import_request(*arguments, **options)))
