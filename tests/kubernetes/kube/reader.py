"""Reads of the API server through one `kubectl proxy`: tests look several times a second, and a kubectl for each look keeps a core busy."""

import http.client
import json
import socket
import subprocess
import tempfile
from contextlib import closing
from urllib.parse import urlencode

from harness.wait import eventually

#: Resources that tests read, by the path of their API group.
GROUPS = {
    "api/v1": ("events", "nodes", "persistentvolumeclaims", "pods", "secrets", "serviceaccounts", "services"),
    "apis/apiextensions.k8s.io/v1": ("customresourcedefinitions",),
    "apis/apps/v1": ("deployments", "statefulsets"),
    "apis/coordination.k8s.io/v1": ("leases",),
    "apis/policy/v1": ("poddisruptionbudgets",),
    "apis/rbac.authorization.k8s.io/v1": ("rolebindings", "roles"),
    "apis/ringkv.dev/v1alpha1": ("kvclusters", "kvtables"),
}
GROUP_OF = {resource: group for group, resources in GROUPS.items() for resource in resources}
SHORT_NAMES = {"pdb": "poddisruptionbudgets", "pvc": "persistentvolumeclaims"}
SECONDS = 60


def path_of(kind, namespace):
    """Where the objects of a kind are, which is named as for kubectl."""
    resource = SHORT_NAMES.get(kind, kind.removesuffix("s") + "s")
    within = f"/namespaces/{namespace}" if namespace else ""
    return f"/{GROUP_OF[resource]}{within}/{resource}"


class Reader:
    def __init__(self, kubectl, env):
        # Whoever reaches the proxy has the rights of the kubeconfig: so no port, but a socket in a folder of this user alone.
        self.folder = tempfile.TemporaryDirectory()
        self.socket = f"{self.folder.name}/proxy"
        self.proxy = subprocess.Popen([kubectl, "proxy", f"--unix-socket={self.socket}"], env=env, stdout=subprocess.DEVNULL)
        eventually("kubectl proxy to listen", self._listens)

    def list(self, kind, namespace, selector):
        query = f"?{urlencode({'labelSelector': selector})}" if selector else ""
        found = self._read(path_of(kind, namespace) + query)
        assert found is not None, f"the API server knows no {kind}"
        return found["items"]

    def find(self, kind, name, namespace):
        return self._read(f"{path_of(kind, namespace)}/{name}")

    def close(self):
        self.proxy.kill()
        self.proxy.wait()
        self.folder.cleanup()

    def _listens(self):
        with socket.socket(socket.AF_UNIX) as probe:
            return probe.connect_ex(self.socket) == 0

    def _read(self, path):
        """None for what is not there."""

        def answered():
            with closing(http.client.HTTPConnection("localhost")) as connection:
                connection.sock = socket.socket(socket.AF_UNIX)
                connection.sock.settimeout(SECONDS)
                connection.sock.connect(self.socket)
                connection.request("GET", path)
                answer = connection.getresponse()
                # As kubectl does, it asks again where the server says so.
                return not answer.getheader("Retry-After") and (answer.status, answer.read())

        status, body = eventually(f"the API server to have time for {path}", answered, SECONDS, every=1)
        assert status in (200, 404), f"{path}: {status} {body.decode()}"
        return json.loads(body) if status == 200 else None
