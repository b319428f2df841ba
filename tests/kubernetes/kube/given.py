"""A Kubernetes that was there before the tests, and is as before after them."""

import re
import shutil
import subprocess

from harness.wait import eventually

from .kind import Kubernetes, versions

DEFINITIONS = ("kvclusters.ringkv.dev", "kvtables.ringkv.dev")
NAMESPACE = "ringkv-system"


class Given(Kubernetes):
    """The cluster of a kubeconfig, which pulls kv-node and kv-operator from `registry`. What needs a folder goes to `folder`."""

    #: It pulls them first.
    ready_seconds = 300

    def __init__(self, kubeconfig, registry, folder):
        built = versions()
        super().__init__(kubeconfig, shutil.which("kubectl") or built["kubectl_program"], built["helm_program"])
        self.registry, self.folder, self.forwards = registry, folder, []
        self.values = (f"image.repository={registry}/kv-operator", f"nodeImage.repository={registry}/kv-node")

    def missing(self):
        """Why the tests must not run there; None if they may."""
        if not self.registry:
            return "RINGKV_REGISTRY must say where the cluster can pull kv-node and kv-operator (tests/kubernetes/README.md)"
        if self.kubectl("get", "crd", *DEFINITIONS, "--ignore-not-found", "-o", "name").strip():
            return "the cluster of KUBECONFIG has ringkv already, which the tests would replace and take away: name one without it"
        return None

    def close(self):
        """Takes away what tests share; namespaces of their own they have deleted."""
        super().close()
        for forward in self.forwards:
            forward.kill()
            forward.wait()
        self.kubectl("delete", "crd", *DEFINITIONS, "--ignore-not-found", "--timeout=100s", seconds=110)
        self.kubectl("delete", "namespace", NAMESPACE, "--ignore-not-found", "--wait=false")

    @property
    def zones(self):
        """At most three zones of workers that take any pod; None if one is in none."""
        nodes = [node for node in self.get("nodes") if not {taint["effect"] for taint in node["spec"].get("taints", [])} - {"PreferNoSchedule"}]
        zones = {node["metadata"]["labels"].get("topology.kubernetes.io/zone") for node in nodes}
        return None if None in zones else sorted(zones)[:3]

    def url(self, service, namespace):
        """A Service's DynamoDB API, by a port of this machine that leads to one of its pods for as long as that lives."""
        log = self.folder / f"forward-{len(self.forwards)}"
        command = [self.kubectl_bin, "port-forward", f"service/{service}", ":8000", "-n", namespace]
        with log.open("w") as said:
            self.forwards.append(subprocess.Popen(command, stdout=said, stderr=subprocess.STDOUT, env=self.env))
        port = eventually(lambda: f"a port: {log.read_text()}", lambda: re.search(r"127\.0\.0\.1:(\d+)", log.read_text()), 30)
        return f"http://127.0.0.1:{port.group(1)}"
