"""Imports report every record that they leave out, and the parameters for S3 reach the bucket."""

import json

import pytest

from harness import backups
from harness.client import create_table
from harness.s3 import KEY
from harness.s3_imitation import Imitation
from test_backups import start, write_secret

TABLE, OWNER = "bookings", "111122223333"
ITEM = {"id": {"S": "a"}}


def test_imports_name_the_lines_that_they_cannot_read(dev, tmp_path):
    bucket = tmp_path / "buckets/exchange"
    bucket.mkdir(parents=True)
    client = dev("--buckets-dir", bucket.parent).client()

    def load(name, text, format="CSV"):
        (bucket / name).write_text(text)
        return backups.import_table(client, name, "exchange", name, InputFormat=format)

    def rows(**replaced):
        return "id,note\n" + "".join(replaced.get(f"row{n}", f"{n},text") + "\n" for n in range(1000))

    for name, text in (("open", rows(row9='9,"text')), ("mismatched", rows(row9='9,"text', row500='500,"a, b"'))):
        done = load(name, text)
        assert done["ImportStatus"] == "FAILED" and f"exchange/{name}: line 11: " in done["FailureMessage"], done

    done = load("short", rows(row9="9"))
    assert (done["ImportStatus"], done["ErrorCount"], done["ImportedItemCount"]) == ("FAILED", 1, 999)
    assert "short, line 11: the header has 2 columns" in done["FailureMessage"]

    done = load("repeated", rows(row9="8,again"))
    assert (done["ProcessedItemCount"], done["ImportedItemCount"]) == (1000, 999)

    items = [{"id": {"S": key}, "parts": {"L": [{"M": {"Item": {"S": "}"}}}]}} for key in "ab"]
    done = load("indented", "\n".join(json.dumps({"Item": item}, indent=2) for item in items), "DYNAMODB_JSON")
    assert done["ImportStatus"] == "COMPLETED" and backups.scan(client, "indented") == items


def start_with_bucket(rides, s3):
    write_secret(rides, "s3", KEY)
    client = start(rides, {"url": "s3://backups/prod", "endpoint": s3.endpoint, "secretName": "s3"}, transferUrls=["s3://exchange"])
    create_table(client, TABLE)
    client.put_item(TableName=TABLE, Item=ITEM)
    return client


def demand_checksums(method, headers):
    if method == "PUT" and "x-amz-checksum-sha256" not in headers:
        return 400, "InvalidRequest", "Content-MD5 OR x-amz-checksum- HTTP header is required for Put Object requests with Object Lock parameters"


def reject_checksums(_, headers):
    if "x-amz-checksum-sha256" in headers:
        return 400, "InvalidArgument", "Unsupported header 'x-amz-checksum-sha256' received for this API call."


@pytest.mark.part("backup")
@pytest.mark.parametrize("check", [demand_checksums, reject_checksums])
def test_backups_work_whether_a_bucket_demands_or_rejects_checksums(cluster, check):
    s3 = Imitation()
    s3.check = check
    client = start_with_bucket(cluster(nodes=1), s3)
    assert backups.restore(client, backups.back_up(client, TABLE), "copy") == [ITEM]


@pytest.mark.part("backup")
def test_encryption_and_the_owner_of_the_bucket_are_passed_to_s3(cluster):
    s3, rides = Imitation(), cluster(nodes=1)
    s3.check = lambda _, headers: headers.get("x-amz-expected-bucket-owner", OWNER) != OWNER and (403, "AccessDenied", "Access Denied")
    client = start_with_bucket(rides, s3)
    backups.protect(client, TABLE)
    for prefix, options, algorithm in [
        ("plain", {}, None),
        ("aes", {"S3SseAlgorithm": "AES256"}, "AES256"),
        ("default-key", {"S3SseAlgorithm": "KMS"}, "aws:kms"),
        ("own-key", {"S3SseAlgorithm": "KMS", "S3SseKmsKeyId": "alias/rides"}, "aws:kms"),
    ]:
        done = backups.export(client, TABLE, "exchange", S3Prefix=prefix, S3BucketOwner=OWNER, **options)
        assert done["ExportStatus"] == "COMPLETED" and {name: done[name] for name in done if "Sse" in name} == options
        names = ("x-amz-server-side-encryption", "x-amz-server-side-encryption-aws-kms-key-id", "x-amz-expected-bucket-owner")
        sent = {tuple(map(headers.get, names)) for name, headers in s3.uploads.copy().items() if name.startswith(f"exchange/{prefix}/")}
        assert sent == {(algorithm, options.get("S3SseKmsKeyId"), OWNER)}
        assert json.loads(s3.objects[f"exchange/{done['ExportManifest']}"])["s3SseAlgorithm"] == options.get("S3SseAlgorithm")

    assert backups.export(client, TABLE, "exchange", S3BucketOwner="999999999999")["FailureCode"] == "S3AccessDenied"
    for table, owner, code in (("foreign", "999999999999", "S3AccessDenied"), ("own", OWNER, None)):
        request = backups.import_request(table, "exchange", backups.data_prefix(done), InputCompressionType="GZIP")
        request["S3BucketSource"]["S3BucketOwner"] = owner
        assert backups.wait_for_import(client, client.import_table(**request)).get("FailureCode") == code
