"""A test's `KvBackup`, `KvBackupSchedule` or `KvRestore`."""

from .table import KvTable


class BackupResource(KvTable):
    """Shares the handling of the spec and the conditions with `KvTable`."""

    def __init__(self, resource, cluster, name, **spec):
        self.resource, self.kind, self.namespace, self.name = resource, cluster.kind, cluster.namespace, name
        self.spec = {"clusterName": cluster.name} | spec
