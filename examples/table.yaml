# A table in the KvCluster `rides` (examples/cluster.yaml). It must be in the same namespace.
# Create it:   kubectl apply -f examples/table.yaml
apiVersion: ringkv.dev/v1alpha1
kind: KvTable
metadata:
  name: bookings
spec:
  clusterName: rides
  keys:
    partition: {name: rider, type: String}
    sort: {name: booked, type: Number}
  billing: {mode: PayPerRequest}
  deletionPolicy: Retain
