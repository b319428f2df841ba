# Restores the table `bookings` (examples/backups.yaml) into a new table, as of the latest archived
# time. To undo a bad write, replace `Latest` with a time before it, such as "2027-01-15T09:30:00Z".
#   kubectl apply -f examples/restore.yaml
#   kubectl wait kvrestore/bookings --for=condition=Ready --timeout=1h
apiVersion: ringkv.dev/v1alpha1
kind: KvRestore
metadata:
  name: bookings
spec:
  clusterName: rides
  source: {time: Latest}
  tables:
  - {name: bookings, as: bookings-restored}
