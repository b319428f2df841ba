"""The DynamoDB operations for backups, restores, exports and imports, on `kv-node dev`."""

import base64
import gzip
import hashlib
import json
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime

import duckdb
import pytest

from harness import backups
from harness.backups import error_of, in_order, scan
from harness.binaries import binary, run
from harness.client import ApiError, RawClient, create_table
from harness.dev import Dev
from harness.wait import eventually

ALL = {"ProjectionType": "ALL"}


def keys(*names):
    return [{"AttributeName": name, "KeyType": role} for name, role in zip(names, ("HASH", "RANGE"), strict=False)]


def defined(**types):
    return [{"AttributeName": name, "AttributeType": kind} for name, kind in types.items()]


BY_CITY = {"IndexName": "by-city", "KeySchema": keys("city"), "Projection": ALL}
BY_FARE = {"IndexName": "by-fare", "KeySchema": keys("id", "fare"), "Projection": ALL}
RIDES = {"AttributeDefinitions": defined(id="S", at="N", city="S", fare="N"), "KeySchema": keys("id", "at")}


def ride(n, **more):
    values = {"id": {"S": f"rider-{n % 7}"}, "at": {"N": str(n)}, "city": {"S": f"city-{n % 3}"}, "fare": {"N": str(n % 11)}}
    return values | {"route": {"L": [{"B": bytes([n % 256])}, {"NULL": True}, {"M": {"é\n": {"BOOL": True}}}]}} | more


def plain(name, value=""):
    return {"id": {"S": name}, "v": {"S": value}}


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    root = tmp_path_factory.mktemp("backups")
    node = Dev(root, data_dir=root / "data")
    node.data = root / "data"
    yield node
    assert node.stop() == 0


@pytest.fixture
def client(server, request):
    """A client with tables of its own, because each access key has separate ones."""
    return server.client(access_key=hashlib.md5(request.node.name.encode()).hexdigest())


@pytest.fixture
def put_object(server):
    def put(bucket, key, content):
        path = server.data / "buckets" / bucket / key
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(content)

    return put


def create_rides(client, count=60):
    stream = {"StreamEnabled": True, "StreamViewType": "NEW_IMAGE"}
    indexes = {"GlobalSecondaryIndexes": [BY_CITY], "LocalSecondaryIndexes": [BY_FARE]}
    client.create_table(TableName="rides", BillingMode="PAY_PER_REQUEST", StreamSpecification=stream, **RIDES, **indexes)
    backups.wait_for_table(client, "rides")
    items = in_order(ride(n) for n in range(count))
    backups.put_all(client, "rides", items)
    return items


def test_backup_holds_the_table_as_of_its_request(client):
    items = create_rides(client)
    arn = backups.start_backup(client, "rides", "nightly")
    client.put_item(TableName="rides", Item=ride(1000))
    client.delete_item(TableName="rides", Key={"id": {"S": "rider-1"}, "at": {"N": "1"}})
    found = backups.wait_for_backup(client, arn)
    assert found["BackupDetails"].items() >= {"BackupName": "nightly", "BackupType": "USER"}.items()
    assert found["SourceTableDetails"].items() >= {"TableName": "rides", "ItemCount": 60, "KeySchema": RIDES["KeySchema"]}.items()
    features = found["SourceTableFeatureDetails"]
    assert features["LocalSecondaryIndexes"] == [BY_FARE] and features["StreamDescription"]["StreamViewType"] == "NEW_IMAGE"

    assert error_of(client.restore_table_from_backup, BackupArn=arn, TargetTableName="rides")[0] == "TableAlreadyExistsException"
    client.delete_table(TableName="rides")
    assert backups.restore(client, arn, "restored") == items
    assert scan(client, "restored", IndexName="by-city") == scan(client, "restored", IndexName="by-fare") == items
    table = client.describe_table(TableName="restored")["Table"]
    assert table["RestoreSummary"].items() >= {"SourceBackupArn": arn, "RestoreInProgress": False}.items()
    assert table["ItemCount"] == 60 and "StreamSpecification" not in table
    client.put_item(TableName="restored", Item=ride(1, fare={"N": "99"}))
    assert ride(1, fare={"N": "99"}) in scan(client, "restored", IndexName="by-fare")

    # The restore's job ends a moment after its table has become active.
    def delete():
        try:
            return client.delete_backup(BackupArn=arn)["BackupDescription"]["BackupDetails"]
        except client.exceptions.BackupInUseException:
            return None

    assert eventually("the backup is deleted", delete)["BackupStatus"] == "DELETED"
    assert error_of(client.describe_backup, BackupArn=arn)[0] == "BackupNotFoundException"


def test_restore_overrides(client):
    items = create_rides(client, 5)
    arn = backups.back_up(client, "rides")
    units = {"ReadCapacityUnits": 3, "WriteCapacityUnits": 4}
    provisioned = {"BillingModeOverride": "PROVISIONED", "ProvisionedThroughputOverride": units}
    for overrides, message in [
        ({"ProvisionedThroughputOverride": units}, "unless BillingMode is PROVISIONED"),
        ({"BillingModeOverride": "PROVISIONED"}, "Must override ProvisionedThroughput"),
        (provisioned, "for index by-city"),
        ({"GlobalSecondaryIndexOverride": [BY_CITY | {"IndexName": "other"}]}, "Index other does not match"),
        ({"GlobalSecondaryIndexOverride": [BY_CITY | {"KeySchema": keys("fare")}]}, "Index by-city does not match"),
    ]:
        name, text = error_of(client.restore_table_from_backup, BackupArn=arn, TargetTableName="new", **overrides)
        assert name == "ValidationException" and message in text, text
    indexes = {"GlobalSecondaryIndexOverride": [BY_CITY | {"ProvisionedThroughput": units}], "LocalSecondaryIndexOverride": []}
    assert backups.restore(client, arn, "new", **provisioned, **indexes) == items
    table = client.describe_table(TableName="new")["Table"]
    assert "LocalSecondaryIndexes" not in table and table["ProvisionedThroughput"].items() >= units.items()
    assert table["GlobalSecondaryIndexes"][0]["ProvisionedThroughput"].items() >= units.items()


def test_backups_are_listed_in_pages_and_only_for_their_account(server, client):
    for table in ("one", "two"):
        create_table(client, table)
    arns = [backups.back_up(client, table) for table in ("one", "two", "one")]

    def listed(**filters):
        pages = client.get_paginator("list_backups").paginate(PaginationConfig={"PageSize": 2}, **filters)
        return [backup["BackupArn"] for page in pages for backup in page["BackupSummaries"]]

    assert listed() == arns and listed(TableName="one") == arns[::2] and listed(BackupType="SYSTEM") == []
    assert listed(TimeRangeUpperBound=datetime(2020, 1, 1, tzinfo=UTC)) == []
    other = server.client(access_key="other")
    assert other.list_backups()["BackupSummaries"] == []
    assert error_of(other.restore_table_from_backup, BackupArn=arns[0], TargetTableName="stolen")[0] == "BackupNotFoundException"


def test_backup_can_be_deleted_before_its_request_has_returned(dev):
    node = dev()
    create_table(node.client(), "rides")
    creator, deleter = RawClient(node.address), RawClient(node.address)

    def is_deleted_early():
        with ThreadPoolExecutor(1) as pool:
            created = pool.submit(creator.call, "CreateBackup", TableName="rides", BackupName="short")
            while not created.done():
                for backup in deleter.call("ListBackups")["BackupSummaries"]:
                    deleter.call("DeleteBackup", BackupArn=backup["BackupArn"])
        return created.exception()

    error = eventually("a deletion overtakes its backup's request", is_deleted_early)
    assert isinstance(error, ApiError) and "deleted as it began" in str(error), error
    creator.close()
    deleter.close()


def test_an_arn_is_not_accepted_as_a_new_name(client):
    table_arn = create_table(client, "rides")["TableArn"]
    arn, name = backups.back_up(client, "rides"), f"{table_arn}-2"
    index = {"IndexName": name, "KeySchema": keys("id"), "Projection": ALL}
    for call, request in [
        (client.create_backup, {"TableName": table_arn, "BackupName": name}),
        (client.restore_table_from_backup, {"BackupArn": arn, "TargetTableName": name}),
        (client.restore_table_to_point_in_time, {"SourceTableName": "rides", "TargetTableName": name, "UseLatestRestorableTime": True}),
        (client.import_table, backups.import_request(name, "lake", "none/")),
        (client.create_table, {"TableName": "indexed", "BillingMode": "PAY_PER_REQUEST", "GlobalSecondaryIndexes": [index], **backups.ID_KEY}),
    ]:
        assert error_of(call, **request)[0] == "ValidationException", request
    assert client.list_tables()["TableNames"] == ["rides"]


def test_policy_of_a_table_also_protects_its_backups(client):
    table_arn = create_table(client, "secret")["TableArn"]
    arn = backups.back_up(client, "secret")
    statement = {"Effect": "Deny", "Principal": "*", "Action": "dynamodb:Restore*", "Resource": table_arn}
    client.put_resource_policy(ResourceArn=table_arn, Policy=json.dumps({"Statement": statement}))
    assert error_of(client.restore_table_from_backup, BackupArn=arn, TargetTableName="copy")[0] == "AccessDeniedException"


def test_point_in_time_recovery_and_a_deleted_table(server):
    # boto3 sends times in whole seconds, so the restores use a raw client with the same key.
    client, raw = server.client(), RawClient(server.address)
    create_table(client, "rides")
    client.put_item(TableName="rides", Item=plain("a", "first"))
    too_early = backups.mark()
    backups.enable_recovery(client, "rides", RecoveryPeriodInDays=7)
    assert backups.window(client, "rides").items() >= {"PointInTimeRecoveryStatus": "ENABLED", "RecoveryPeriodInDays": 7}.items()
    backups.wait_until_restorable(client, "rides", backups.mark())
    states = {backups.mark(): [plain("a", "first")]}
    backups.put_all(client, "rides", [plain("a", "second"), plain("b")])
    states[backups.mark()] = [plain("a", "second"), plain("b")]
    client.delete_item(TableName="rides", Key={"id": {"S": "a"}})
    backups.wait_until_restorable(client, "rides", backups.mark())
    times = [{"RestoreDateTime": seconds} for seconds in states] + [{"UseLatestRestorableTime": True}]
    for n, (time, expected) in enumerate(zip(times, [*states.values(), [plain("b")]], strict=True)):
        raw.call("RestoreTableToPointInTime", SourceTableName="rides", TargetTableName=f"copy-{n}", **time)
        backups.wait_for_table(client, f"copy-{n}")
        assert scan(client, f"copy-{n}") == expected, time
    assert backups.window(client, "copy-0") == {"PointInTimeRecoveryStatus": "DISABLED"}
    for seconds in (too_early - 1, too_early + 3600):
        request = {"SourceTableName": "rides", "TargetTableName": "none", "RestoreDateTime": seconds}
        assert error_of(client.restore_table_to_point_in_time, **request)[0] == "InvalidRestoreTimeException"

    client.put_item(TableName="rides", Item=plain("last"))
    client.delete_table(TableName="rides")
    [system] = eventually("the deleted table is listed", lambda: client.list_backups(BackupType="SYSTEM")["BackupSummaries"])
    assert system["BackupName"] == "rides$DeletedTableBackup"
    assert "not allowed to delete the system backup" in error_of(client.delete_backup, BackupArn=system["BackupArn"])[1]
    assert backups.restore(client, system["BackupArn"], "rides") == [plain("b"), plain("last")]
    raw.close()


def test_export_is_read_by_duckdb_and_imported_again(server, client):
    items = create_rides(client)
    backups.protect(client, "rides")
    # An export includes a write that is not archived yet.
    client.put_item(TableName="rides", Item=ride(60))
    items = in_order([*items, ride(60)])
    export = backups.export(client, "rides", "lake", S3Prefix="rides/2026", ClientToken="token")
    assert export.items() >= {"ExportStatus": "COMPLETED", "ItemCount": 61, "ExportType": "FULL_EXPORT"}.items(), export
    assert backups.export(client, "rides", "lake", S3Prefix="rides/2026", ClientToken="token") == export
    again = {"TableArn": export["TableArn"], "S3Bucket": "lake"}
    assert error_of(client.export_table_to_point_in_time, **again, ClientToken="token")[0] == "ExportConflictException"
    assert "ION is not supported" in error_of(client.export_table_to_point_in_time, **again, ExportFormat="ION")[1]
    assert error_of(client.export_table_to_point_in_time, **again, S3Prefix="../backups")[0] == "AccessDeniedException"
    assert [one["ExportArn"] for one in client.list_exports(TableArn=export["TableArn"])["ExportSummaries"]] == [export["ExportArn"]]

    bucket = server.data / "buckets/lake"
    summary = json.loads((bucket / export["ExportManifest"]).read_text())
    assert (summary["exportArn"], summary["itemCount"], summary["tableId"]) == (export["ExportArn"], 61, export["TableId"])
    files = [json.loads(line) for line in (bucket / summary["manifestFilesS3Key"]).read_text().splitlines()]
    for file in files:
        content = (bucket / file["dataFileS3Key"]).read_bytes()
        assert base64.b64decode(file["md5Checksum"]) == hashlib.md5(content).digest()
        assert len(gzip.decompress(content).splitlines()) == file["itemCount"]
    prefix = backups.data_prefix(export)
    query = f"SELECT Item.city.S, count(*), sum(Item.fare.N::INT) FROM read_json('{bucket}/{prefix}*.json.gz') GROUP BY 1 ORDER BY 1"
    by_city = [(f"city-{city}", len(range(city, 61, 3)), sum(n % 11 for n in range(city, 61, 3))) for city in range(3)]
    assert duckdb.sql(query).fetchall() == by_city

    definition = RIDES | {"AttributeDefinitions": defined(id="S", at="N", city="S"), "GlobalSecondaryIndexes": [BY_CITY]}
    imported = backups.import_table(client, "copy", "lake", prefix, definition, InputCompressionType="GZIP")
    assert imported.items() >= {"ImportStatus": "COMPLETED", "ImportedItemCount": 61, "ErrorCount": 0}.items(), imported
    assert scan(client, "copy") == scan(client, "copy", IndexName="by-city") == items
    assert imported["TableId"] == client.describe_table(TableName="copy")["Table"]["TableId"]


def test_csv_import_with_zstd(server, client, put_object):
    put_object("csv", "other.csv.zst", b"not selected by the prefix")
    rows = "SELECT 'rider-' || n AS id, n AS \"at\", CASE WHEN n > 0 THEN 'a;\"b' END AS note FROM range(3) AS t(n)"
    duckdb.sql(f"COPY ({rows}) TO '{server.data}/buckets/csv/rides.csv.zst' (FORMAT csv, DELIMITER ';', COMPRESSION zstd)")
    options = {"InputFormat": "CSV", "InputCompressionType": "ZSTD", "InputFormatOptions": {"Csv": {"Delimiter": ";"}}}
    definition = {"AttributeDefinitions": defined(id="S", at="N"), "KeySchema": keys("id", "at")}
    imported = backups.import_table(client, "rides", "csv", "rides", definition, **options)
    assert imported.items() >= (options | {"ImportStatus": "COMPLETED"}).items(), imported
    expected = [{"id": {"S": f"rider-{n}"}, "at": {"N": str(n)}} | ({"note": {"S": 'a;"b'}} if n else {}) for n in range(3)]
    assert scan(client, "rides") == in_order(expected)


def test_imports_of_bad_files(client, put_object):
    def lines(*items):
        return "".join(json.dumps({"Item": item}) + "\n" for item in items).encode()

    put_object("bad", "some/1", lines(plain("a"), {"id": {"N": "1"}}, plain("large", "x" * 410_000)) + b"{\n" + lines(plain("b")))
    some = backups.import_table(client, "some", "bad", "some/")
    assert some.items() >= {"ImportStatus": "FAILED", "FailureCode": "ItemValidationError", "ErrorCount": 3, "ImportedItemCount": 2}.items()
    assert scan(client, "some") == [plain("a"), plain("b")]

    put_object("bad", "none/1", lines({"other": {"S": "a"}}))
    put_object("bad", "cut/1.gz", gzip.compress(lines(*(plain(str(n)) for n in range(100))))[:-20])
    for table, options, message in [
        ("none", {}, "none/1, line 1: One or more parameter values were invalid: Missing the key id"),
        ("cut", {"InputCompressionType": "GZIP"}, "bad/cut/1.gz"),
        ("absent", {}, "no object's name begins with"),
    ]:
        failed = backups.import_table(client, table, "bad", f"{table}/", **options)
        assert failed["ImportStatus"] == "FAILED" and message in failed["FailureMessage"], failed
    assert client.list_tables()["TableNames"] == ["some"]
    first = client.list_imports(PageSize=3)
    rest = client.list_imports(PageSize=3, NextToken=first["NextToken"])
    tables = [one["TableArn"].rpartition("/")[2] for one in first["ImportSummaryList"] + rest["ImportSummaryList"]]
    assert tables == ["absent", "cut", "none", "some"] and "NextToken" not in rest


def test_transfers_that_can_never_succeed_fail(client, put_object):
    create_table(client, "rides")
    backups.protect(client, "rides")
    put_object("odd", "control\x01character", b"{}\n")
    started = client.import_table(**backups.import_request("odd", "odd", "control"))
    # No file system accepts such a long name.
    for failed in (backups.export(client, "rides", "long", S3Prefix="x" * 300), backups.wait_for_import(client, started)):
        assert failed.get("FailureCode") == "BucketUnavailable", failed
    assert client.list_tables()["TableNames"] == ["rides"]


def test_backups_survive_a_restart_and_are_verified_without_a_node(dev, tmp_path):
    data = tmp_path / "data"
    node = dev(data_dir=data)
    create_table(node.client(), "rides")
    node.client().put_item(TableName="rides", Item=plain("a"))
    arn = backups.back_up(node.client(), "rides")
    node.kill()
    verify = (binary("kv-node"), "backup", "verify", f"file://{data}/backups")
    status, out, err = run(*verify)
    assert status == 0 and f"backup {arn.rpartition('/')[2]} " in out and "ok, 1 item," in out, out + err
    assert run(*verify, "--backup-id", "unknown")[0] == 78
    assert backups.restore(dev(data_dir=data).client(), arn, "copy") == [plain("a")]
