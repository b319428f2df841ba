"""A Kubernetes control plane without nodes, run as plain processes on the loopback interface.

It has etcd, the API server, the StatefulSet controller and the scheduler. Pods are created but stay
unschedulable. It needs no Docker, and leaves most of a small machine's CPU to the operator.
"""

import json
import secrets

from harness.ports import free_ports
from harness.process import Process
from harness.wait import eventually

from .kind import HERE, Kubernetes, run, versions

#: The user whose writes the audit log records.
OPERATOR = "operator"
AUDIT_POLICY = {
    "apiVersion": "audit.k8s.io/v1",
    "kind": "Policy",
    "omitStages": ["RequestReceived"],
    "rules": [{"level": "Metadata", "users": [OPERATOR], "verbs": ["create", "update", "patch", "delete", "deletecollection"]}],
}
#: With the default rate limits, handling three thousand pods would dominate the run time.
UNTHROTTLED = ("--kube-api-qps=500", "--kube-api-burst=500")


class ControlPlane(Kubernetes):
    """A control plane that keeps all its state in `folder`. `close` stops it."""

    def __init__(self, folder):
        self.folder, self.programs, self.processes = folder, versions()["kube_bin"], []
        self.tokens = {user: secrets.token_hex() for user in ("admin", OPERATOR)}
        self.port, *self.etcd_ports = free_ports(3)
        super().__init__(self.kubeconfig_of("admin"), f"{self.programs}/kubectl", None)

    def kubeconfig_of(self, user):
        server = {"server": f"https://127.0.0.1:{self.port}", "certificate-authority": str(self.folder / "apiserver.crt")}
        config = {
            "apiVersion": "v1",
            "kind": "Config",
            "current-context": "here",
            "clusters": [{"name": "here", "cluster": server}],
            "users": [{"name": user, "user": {"token": self.tokens[user]}}],
            "contexts": [{"name": "here", "context": {"cluster": "here", "user": user}}],
        }
        path = self.folder / f"{user}.kubeconfig"
        path.write_text(json.dumps(config))
        return path

    def start(self):
        run(HERE / "kind/binaries", "control-plane", seconds=3600)
        clients, peers = (f"http://127.0.0.1:{port}" for port in self.etcd_ports)
        urls = (f"--listen-client-urls={clients}", f"--advertise-client-urls={clients}", f"--listen-peer-urls={peers}")
        self._start_process("etcd", *urls, "--data-dir=etcd", "--unsafe-no-fsync")
        self._start_api_server(clients)
        eventually("the API server", lambda: self.kubectl("get", "--raw", "/readyz", check=False) == "ok", 120, every=1)
        common = (f"--kubeconfig={self.kubeconfig}", "--leader-elect=false", "--secure-port=0", *UNTHROTTLED)
        self._start_process("kube-controller-manager", *common, "--controllers=statefulset,serviceaccount")
        self._start_process("kube-scheduler", *common)

    def operator_writes(self):
        """Returns (verb, resource) of each operator write in the audit log, even rejected ones."""
        with open(self.folder / "audit.log") as log:
            events = [json.loads(line) for line in log if line.endswith("\n")]
        return [(event["verb"], event["objectRef"]["resource"]) for event in events]

    def close(self):
        super().close()
        for process in reversed(self.processes):
            process.close()

    def _start_api_server(self, etcd):
        run("openssl", "genrsa", "-out", self.folder / "accounts.key", "2048")
        (self.folder / "tokens.csv").write_text("".join(f"{token},{user},{user}\n" for user, token in self.tokens.items()))
        (self.folder / "audit.json").write_text(json.dumps(AUDIT_POLICY))
        self._start_process(
            "kube-apiserver",
            f"--etcd-servers={etcd}",
            "--bind-address=127.0.0.1",
            f"--secure-port={self.port}",
            # No Service points to the API server, and the machine may have only this address.
            "--advertise-address=127.0.0.1",
            "--endpoint-reconciler-type=none",
            "--cert-dir=.",
            "--token-auth-file=tokens.csv",
            "--service-account-issuer=here",
            "--service-account-key-file=accounts.key",
            "--service-account-signing-key-file=accounts.key",
            "--service-cluster-ip-range=10.96.0.0/16",
            "--audit-policy-file=audit.json",
            "--audit-log-path=audit.log",
        )

    def _start_process(self, program, *arguments):
        command = (f"{self.programs}/{program}", *arguments)
        # These programs have small heaps, so by default they spend half their time in GC.
        self.processes.append(Process(command, self.folder / f"{program}.log", env={"GOGC": "400"}, cwd=self.folder))
