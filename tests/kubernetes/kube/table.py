"""A test's `KvTable`."""

from harness.wait import eventually


class KvTable:
    resource = "KvTable"

    def __init__(self, cluster, name, **spec):
        self.kind, self.namespace, self.name = cluster.kind, cluster.namespace, name
        self.spec = {"clusterName": cluster.name, "keys": {"partition": {"name": "id", "type": "String"}}} | spec

    def apply(self, **spec):
        """Merges `spec` into the current spec and applies it. None removes a field."""
        self.spec = {key: value for key, value in (self.spec | spec).items() if value is not None}
        self.kind.apply(self.object(), namespace=self.namespace)
        return self

    def object(self):
        return {"apiVersion": "ringkv.dev/v1alpha1", "kind": self.resource, "metadata": {"name": self.name}, "spec": self.spec}

    def get(self):
        return self.kind.find(self.resource.lower(), self.name, self.namespace)

    def status(self):
        return (self.get() or {}).get("status", {})

    def finalizers(self):
        return (self.get() or {"metadata": {}})["metadata"].get("finalizers", [])

    def condition(self, name):
        """Returns a condition's (status, reason, message), or empty strings if it is outdated."""
        found = self.get() or {}
        for condition in found.get("status", {}).get("conditions", []):
            if condition["type"] == name and condition.get("observedGeneration") == found["metadata"]["generation"]:
                return condition["status"], condition["reason"], condition["message"]
        return "", "", ""

    def wait(self, name, reason, seconds=60):
        """Waits until a condition has `reason`, and returns its message."""
        eventually(f"{name} of {self.name} to be {reason}, {self.status()}", lambda: self.condition(name)[1] == reason, seconds, every=0.2)
        return self.condition(name)[2]

    def wait_ready(self, seconds=60):
        self.wait("Ready", "TableActive", seconds)
        return self

    def delete(self, seconds=60):
        """Deletes the object and waits until it is gone."""
        self.kind.kubectl("delete", self.resource.lower(), self.name, "-n", self.namespace, "--wait=false", seconds=seconds)
        eventually(f"{self.name} to go, {self.status()}", lambda: self.get() is None, seconds, every=0.2)

    def events(self):
        """Returns the reasons of the object's events."""
        events = self.kind.get("events", self.namespace)
        return [event["reason"] for event in events if event["involvedObject"]["name"] == self.name and event["involvedObject"]["kind"] == self.resource]

    def wait_event(self, reason):
        eventually(f"an event {reason} of {self.name}", lambda: reason in self.events(), 30, every=0.5)
