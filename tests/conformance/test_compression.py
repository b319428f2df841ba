"""Compressed HTTP request and response bodies."""

import gzip
import http.client
import json
import zlib

import pytest
from harness.client import AUTHORIZATION, create_table


@pytest.fixture
def call(dev):
    """Returns a function that sends a raw body and returns (status, headers, raw response body)."""
    node = dev()
    create_table(node.client(), "things")
    connection = http.client.HTTPConnection(node.address, timeout=15)

    def send(operation, body, **headers):
        fixed = {
            "Content-Type": "application/x-amz-json-1.0",
            "X-Amz-Target": "DynamoDB_20120810." + operation,
            "X-Amz-Date": "20260101T000000Z",
            "Authorization": AUTHORIZATION,
        }
        connection.request("POST", "/", body, fixed | {name.replace("_", "-"): value for name, value in headers.items()})
        response = connection.getresponse()
        return response.status, response.headers, response.read()

    yield send
    connection.close()


def test_compresses_requests_and_responses(call):
    item = {"id": {"S": "a"}, "text": {"S": "x" * 5000}}
    put = json.dumps({"TableName": "things", "Item": item}).encode()
    status, _, _ = call("PutItem", gzip.compress(put), Content_Encoding="gzip")
    assert status == 200
    get = json.dumps({"TableName": "things", "Key": {"id": {"S": "a"}}, "ConsistentRead": True})
    status, headers, body = call("GetItem", get, Accept_Encoding="gzip")
    assert (status, headers["Content-Encoding"]) == (200, "gzip")
    assert int(headers["x-amz-crc32"]) == zlib.crc32(body), "the checksum covers the compressed body"
    assert json.loads(gzip.decompress(body)) == {"Item": item}
    _, headers, body = call("GetItem", get)
    assert headers["Content-Encoding"] is None
    assert json.loads(body) == {"Item": item}
    _, headers, _ = call("ListTables", "{}", Accept_Encoding="gzip")
    assert headers["Content-Encoding"] is None, "a small response is not compressed"


def test_rejects_invalid_compressed_body(call):
    for encoding, sent in [("gzip", b"{}"), ("gzip", b""), ("gzip", gzip.compress(b"{}")[:-9]), ("br", b"{}")]:
        status, _, body = call("ListTables", sent, Content_Encoding=encoding)
        # DynamoDB also reports this as an internal error.
        assert status == 500, (encoding, sent)
        assert json.loads(body)["__type"].endswith("#InternalServerError")


def test_rejects_body_that_decompresses_beyond_limit(call):
    status, _, body = call("ListTables", gzip.compress(b" " * (17 * 1024 * 1024)), Content_Encoding="gzip")
    assert status == 400
    assert json.loads(body)["__type"].endswith("#SerializationException")
