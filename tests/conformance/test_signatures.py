"""With an access key configured, a node rejects invalid signatures as DynamoDB does."""

import datetime
from contextlib import closing
from http.client import HTTPConnection

import botocore.auth
import pytest
from botocore import UNSIGNED
from botocore.exceptions import ClientError

from harness.client import create_table
from harness.process import Process
from harness.binaries import binary, run

KEY, SECRET = "AKIDEXAMPLE", "wJalrXUtnFEMI/K7MDENG+bPxRfiCYEXAMPLEKEY"


@pytest.fixture
def node(dev):
    return dev("--access-key", KEY, "--secret-key", SECRET)


def error_of(client):
    with pytest.raises(ClientError) as caught:
        client.list_tables()
    response = caught.value.response
    return response["Error"]["Code"], response["Error"]["Message"], response["ResponseMetadata"]["HTTPStatusCode"]


def test_accepts_valid_key(node):
    client = node.client(access_key=KEY, secret_key=SECRET)
    create_table(client, "table")
    client.put_item(TableName="table", Item={"id": {"S": "a b/c+ř"}})
    assert client.scan(TableName="table")["Count"] == 1


def test_rejects_wrong_secret(node):
    code, message, status = error_of(node.client(access_key=KEY, secret_key="wrong"))
    assert (code, status) == ("InvalidSignatureException", 400)
    assert message.startswith("The request signature we calculated does not match the signature you provided.")


def test_rejects_unknown_key(node):
    assert error_of(node.client(access_key="AKIDNOBODY", secret_key=SECRET)) == (
        "UnrecognizedClientException",
        "The security token included in the request is invalid.",
        400,
    )


def test_rejects_unsigned_request(node):
    assert error_of(node.client(signature_version=UNSIGNED)) == ("MissingAuthenticationTokenException", "Request is missing Authentication Token", 400)


@pytest.mark.parametrize(("minutes", "prefix"), [(-16, "Signature expired"), (16, "Signature not yet current")])
def test_rejects_clock_skew_over_fifteen_minutes(node, monkeypatch, minutes, prefix):
    now = botocore.auth.get_current_datetime
    monkeypatch.setattr(botocore.auth, "get_current_datetime", lambda *a, **k: now(*a, **k) + datetime.timedelta(minutes=minutes))
    code, message, status = error_of(node.client(access_key=KEY, secret_key=SECRET))
    assert (code, status) == ("InvalidSignatureException", 400) and message.startswith(prefix), message


def test_accepts_clock_skew_under_fifteen_minutes(node, monkeypatch):
    now = botocore.auth.get_current_datetime
    monkeypatch.setattr(botocore.auth, "get_current_datetime", lambda *a, **k: now(*a, **k) - datetime.timedelta(minutes=14))
    node.client(access_key=KEY, secret_key=SECRET).list_tables()


def test_public_address_requires_access_keys():
    status, _, err = run(binary("kv-node"), "dev", "--in-memory", "--listen", "0.0.0.0:0")
    assert status == 78 and "--allow-unauthenticated" in err, (status, err)


def test_allow_unauthenticated_permits_public_address(tmp_path):
    node = Process((binary("kv-node"), "dev", "--in-memory", "--listen", "0.0.0.0:0", "--allow-unauthenticated"), tmp_path / "log")
    node.wait_for_line("listening on http://0.0.0.0:")


def test_only_listed_web_origins_may_use_a_node_without_keys(dev):
    node = dev("--cors-origin", "http://a.test,http://b.test:3000")
    for origin, status in (("http://b.test:3000", 200), ("http://c.test", 403)):
        with closing(HTTPConnection(node.address)) as connection:
            connection.request("OPTIONS", "/", headers={"Origin": origin})
            assert connection.getresponse().status == status, origin
    status, _, err = run(binary("kv-node"), "dev", "--cors-origin", "http://a.test/page")
    assert status == 64 and "without a path" in err, err
