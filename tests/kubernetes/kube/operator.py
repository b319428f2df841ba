"""The operator under test, installed by Helm or from plain manifests."""

import os
import re
import subprocess
import threading
from contextlib import contextmanager

from harness.wait import eventually

from .kind import ROOT

NAMESPACE = "ringkv-system"
RELEASE = "ringkv"
CHART = ROOT / "charts/ringkv"


class Operator:
    def __init__(self, kind):
        self.kind = kind

    def install(self, *values):
        """Installs the chart and waits until it is ready. Adopts CRDs from plain manifests."""
        command = ("upgrade", "--install", RELEASE, CHART, "-n", NAMESPACE, "--create-namespace", "--take-ownership", "--reset-values")
        self.kind.helm(*command, "--wait", "--timeout", "120s", *self.options(*values))

    def options(self, *values):
        """Returns `--set` options for `values` and for the values that the cluster requires."""
        return [option for value in (*self.kind.values, *values) for option in ("--set", value)]

    def test(self):
        """Runs `helm test` and returns its output. Raises `AssertionError` if it fails."""
        return self.kind.helm("test", RELEASE, "-n", NAMESPACE, "--timeout", "280s", "--logs", seconds=300)

    def uninstall(self):
        self.kind.helm("uninstall", RELEASE, "-n", NAMESPACE, "--ignore-not-found", "--wait", "--timeout", "60s")

    def manifests(self):
        return self.kind.helm("template", RELEASE, CHART, "-n", NAMESPACE, "--skip-tests", *self.options("crds.enabled=false"))

    def apply(self):
        """Installs the operator from plain manifests."""
        self.kind.kubectl("create", "namespace", NAMESPACE, check=False)
        self.kind.kubectl("apply", "--server-side", "-f", ROOT / "crds")
        manifests = self.manifests()
        self.kind.kubectl("apply", "-n", NAMESPACE, "-f", "-", stdin=manifests)
        self.kind.kubectl("rollout", "status", "deployment/ringkv-operator", "-n", NAMESPACE, "--timeout=120s", seconds=130)

    def remove(self):
        """Deletes what `apply` created, except for the CRDs."""
        manifests = self.manifests()
        self.kind.kubectl("delete", "-n", NAMESPACE, "--ignore-not-found", "-f", "-", stdin=manifests)

    def pods(self):
        return self.kind.get("pods", NAMESPACE, "app.kubernetes.io/name=ringkv-operator")

    def leader(self):
        """Returns the name of the pod that holds the lease, or None."""
        lease = self.kind.find("lease", "ringkv-operator", NAMESPACE)
        return (lease or {}).get("spec", {}).get("holderIdentity")

    def run_on_host(self, name, command):
        """Runs a shell command on the Kubernetes node of a pod, and returns whether it succeeded.

        In the command, `$pid` is the pod's process.
        """
        pod = self.kind.find("pod", name, NAMESPACE)
        for container in (pod or {}).get("status", {}).get("containerStatuses", []):
            if "running" in container["state"]:
                find = f"pid=$(ctr -n k8s.io tasks ls | awk '$1==\"{container['containerID'].split('//')[1]}\" {{print $2}}')"
                result = subprocess.run(["docker", "exec", pod["spec"]["nodeName"], "sh", "-c", f"{find}; {command}"], capture_output=True, text=True)
                return result.returncode == 0
        return False

    def kill(self, name):
        """Kills a pod's process, and deletes the pod to avoid the kubelet's restart backoff."""
        killed = self.run_on_host(name, "kill -9 $pid")
        if killed:
            self.kind.kubectl("delete", "pod", name, "-n", NAMESPACE, "--force", "--grace-period=0", check=False)
        return killed

    @contextmanager
    def killed_repeatedly(self):
        """Kills each new leader after a few seconds. Yields the list of the killed pods' names."""
        stopping, killed = threading.Event(), []

        def kill():
            while not stopping.wait(2):
                leader = self.leader()
                if leader and leader not in killed[-1:] and not stopping.wait(3) and self.kill(leader):
                    killed.append(leader)

        killer = threading.Thread(target=kill, daemon=True)
        killer.start()
        try:
            yield killed
        finally:
            stopping.set()
            killer.join()

    @contextmanager
    def isolated_from_api_server(self, name):
        """Blocks the traffic from a pod to the API server, and no other traffic."""
        api = self.kind.find("service", "kubernetes", "default")["spec"]["clusterIP"]
        route = f"nsenter -t $pid -n ip route %s blackhole {api}"
        assert self.run_on_host(name, route % "add"), f"{name} still reaches the API server"
        try:
            yield
        finally:
            # This may fail, because the pod and its network namespace may be gone.
            self.run_on_host(name, route % "del")

    def is_up(self):
        deployment = self.kind.find("deployment", "ringkv-operator", NAMESPACE)
        return deployment is not None and deployment["status"].get("availableReplicas", 0) == deployment["spec"]["replicas"]

    def wait_up(self, seconds=120):
        eventually("the operators to be up", self.is_up, seconds, every=0.5)

    def logs(self):
        logs = {}
        for pod in self.pods():
            name = pod["metadata"]["name"]
            logs[name] = self.kind.kubectl("logs", "-n", NAMESPACE, name, "--tail=200", check=False)
        return logs


def images(folder):
    """Returns the paths of the archives that `scripts/images` writes."""
    return [os.path.join(folder, f"{name}.tar") for name in ("kv-node", "kv-operator", "kv-pipeline")]


def node_image():
    """Returns the name of the kv-node image that the operator uses by default."""
    version = re.search(r'^version = "([^"]+)"', (ROOT / "Cargo.toml").read_text(), re.M).group(1)
    return f"ringkv/kv-node:{version}"


def next_image():
    """Returns the name of the kv-node image that reports the next version."""
    archive = os.path.join(os.environ["RINGKV_IMAGES"], "kv-node-next.tar")
    assert os.path.exists(archive), "scripts/kind builds this image only if an argument contains `upgrade` or `operations`"
    return f"{node_image()}-next"
