"""Fills a ringkv node's volume from its Kubernetes node, because the kv-node image has no shell."""

import subprocess

MOUNT = "/var/lib/kubelet/pods/{uid}/volumes/kubernetes.io~csi/{volume}/mount"
#: Allocates all free space, even while other processes write to the volume.
FILL = """
cd "$0" && step=67108864 n=0
while [ $step -ge 4096 ]; do
  if fallocate -l $step filler-$n 2>/dev/null; then n=$((n + 1)); else rm -f filler-$n; step=$((step / 2)); fi
done
"""


class Volume:
    def __init__(self, cluster, node):
        """The volume must be a separate file system, as those of kind/csi-loop are."""
        self.cluster, self.node, self.claim = cluster, node, f"data-{node}"
        pod = cluster.pods()[f"{node}-0"]
        self.kube_node = pod["spec"]["nodeName"]
        volume = cluster.volumes()[self.claim]["spec"]["volumeName"]
        self.path = MOUNT.format(uid=pod["metadata"]["uid"], volume=volume)

    def _run_on_host(self, *command):
        result = subprocess.run(["docker", "exec", self.kube_node, *command], capture_output=True, text=True, timeout=120)
        assert result.returncode == 0, f"{command} on {self.kube_node}: {result.stdout}{result.stderr}"
        return result.stdout

    def sizes(self):
        """Returns (total bytes, free bytes) of the file system."""
        fields = self._run_on_host("df", "-B1", "--output=target,size,avail", self.path).splitlines()[1].split()
        assert fields[0] != "/" and "csi" in fields[0], f"{self.path} is not the mount point of a volume: {fields}"
        return int(fields[1]), int(fields[2])

    def fill_to(self, percent, name="filler"):
        """Allocates space until `percent` of the file system is used."""
        total, free = self.sizes()
        needed = free - total * (100 - percent) // 100
        assert needed > 0, f"{self.node} is fuller than {percent} %: {free} of {total} are free"
        self._run_on_host("fallocate", "-l", str(needed), f"{self.path}/{name}")

    def fill(self):
        """Allocates all free space."""
        self._run_on_host("sh", "-c", FILL, self.path)

    def fill_until_free(self, free_bytes):
        """Allocates space until only `free_bytes` are free."""
        free = self.sizes()[1]
        assert free > free_bytes, f"{free} bytes are free on {self.node}"
        self._run_on_host("fallocate", "-l", str(free - free_bytes), f"{self.path}/filler-but")

    def capacity(self):
        """Returns the capacity in the claim's status, as a Kubernetes quantity."""
        return self.cluster.volumes()[self.claim]["status"].get("capacity", {}).get("storage")
