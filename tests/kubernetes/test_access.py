"""Access keys and client TLS with real kubelets, and the permissions of the built-in roles."""

import time
from urllib.parse import urlsplit

import pytest
from botocore.exceptions import ClientError
from harness.client import create_table, dynamodb
from harness.wait import eventually
from kube.secret import allowed_secret, entries_of
from kube.table import KvTable

pytestmark = [pytest.mark.kind, pytest.mark.part("kubernetes-operations")]

#: Without an annotation on the pod, a kubelet needs 60 to 90 seconds to refresh a Secret.
SECONDS = 30


class KvAccessKey(KvTable):
    resource = "KvAccessKey"

    def __init__(self, cluster, name, **spec):
        super().__init__(cluster, name)
        self.spec = {"clusterName": cluster.name} | spec

    def wait_for_pair(self):
        """Waits until the current spec is in effect, and returns the options for a client."""
        self.wait("Ready", "KeyActive", SECONDS)
        return pair(entries_of(self.kind.find("secret", self.name, self.namespace)))


def pair(entries):
    return {"access_key": entries["AWS_ACCESS_KEY_ID"], "secret_key": entries["AWS_SECRET_ACCESS_KEY"]}


def outcomes(rides, keys):
    """Returns the outcomes of a read on new connections, each of which may reach another node."""

    def outcome():
        try:
            rides.client(retries=5, **keys).get_item(TableName="bookings", Key={"id": {"S": "a"}})
        except ClientError as error:
            return error.response["Error"]["Code"]
        return "Success"

    return {outcome() for _ in range(10)}


def wait_for_outcome(rides, keys, expected, seconds=SECONDS):
    eventually(f"every node to respond with {expected}", lambda: outcomes(rides, keys) == {expected}, seconds, every=0.2)


def test_a_key_is_created_limited_rotated_and_revoked_without_restarts(kind, operator, cluster, log_result):
    rides = cluster(auth=None).apply()
    rides.wait_ready()
    KvTable(rides, "bookings").apply().wait_ready()
    pods, begin = rides.uids(), time.monotonic()
    key = KvAccessKey(rides, "app", role="ReadOnly", tables=["other"]).apply()
    first = key.wait_for_pair()
    log_result(f"a new key was ready after {time.monotonic() - begin:.1f} s")
    assert outcomes(rides, first) == {"AccessDeniedException"}
    assert key.apply(tables=["book*"]).wait_for_pair() == first
    assert outcomes(rides, first) == {"Success"}

    second = key.apply(rotatedAt="now").wait_for_pair()
    assert second != first and key.status()["previousKeyExpires"]
    assert outcomes(rides, first) == outcomes(rides, second) == {"Success"}
    key.apply(gracePeriod="0s").wait_for_pair()
    assert outcomes(rides, first) == {"UnrecognizedClientException"}

    begin = time.monotonic()
    key.delete()
    wait_for_outcome(rides, second, "UnrecognizedClientException")
    log_result(f"a deleted key was rejected after {time.monotonic() - begin:.1f} s")
    eventually("the Secret to be deleted", lambda: not kind.find("secret", "app", rides.namespace))
    assert rides.uids() == pods


def test_a_supplied_key_is_rotated_and_tls_is_enabled_without_restarts(kind, operator, cluster, tmp_path):
    first, second = ({"AWS_ACCESS_KEY_ID": key, "AWS_SECRET_ACCESS_KEY": f"secret-of-{key}"} for key in ("FIRST", "SECOND"))
    rides = cluster(auth={"mode": "Secret", "secretName": "keys"})
    kind.apply(allowed_secret("keys", first), namespace=rides.namespace)
    rides.apply().wait_ready()
    create_table(rides.client(retries=5, **pair(first)), "bookings")
    pods = rides.uids()
    kind.apply(allowed_secret("keys", second), namespace=rides.namespace)
    wait_for_outcome(rides, pair(second), "Success", 45 + SECONDS)
    assert outcomes(rides, pair(first)) == {"Success"}

    rides.apply(clientTls={"dnsNames": [urlsplit(rides.url()).hostname]})
    eventually("the nodes to load the certificate", lambda: rides.condition("AccessReady")[0] == "True", SECONDS, every=0.2)
    ca = eventually("the CA for clients", lambda: kind.find("secret", "rides-client-ca", rides.namespace))
    (tmp_path / "ca.crt").write_text(entries_of(ca)["ca.crt"])
    client = dynamodb(rides.url().replace("http:", "https:"), ca=tmp_path / "ca.crt", retries=5, **pair(second))
    assert client.list_tables()["TableNames"] == ["bookings"]
    assert outcomes(rides, pair(second)) == {"AccessDeniedException"}
    assert rides.uids() == pods


def test_the_built_in_roles_cover_the_resources(kind, operator, namespace):
    def may(user, verb, resource, *more):
        return kind.kubectl("auth", "can-i", verb, resource, *more, f"--as={user}", "-n", namespace, check=False).split()[:1] == ["yes"]

    for role in ("view", "edit", "admin"):
        kind.kubectl("create", "rolebinding", role, f"--clusterrole={role}", f"--user={role}", "-n", namespace)
        eventually(f"the binding of {role}", lambda role=role: may(role, "list", "kvclusters"))
        for resource in ("kvclusters", "kvtables", "kvaccesskeys", "kvbackups", "kvbackupschedules", "kvrestores", "kvpipelines", "kvcaches"):
            assert may(role, "get", resource)
            assert may(role, "create", resource) == (role != "view")
        assert not may(role, "patch", "kvclusters", "--subresource=status")
