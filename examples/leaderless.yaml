# A leaderless table in the KvCluster `rides` (examples/cluster.yaml). With R = W = 1, every node
# that can reach one replica of an item can read and write it.
# Create it:   kubectl apply -f examples/leaderless.yaml
apiVersion: ringkv.dev/v1alpha1
kind: KvTable
metadata:
  name: carts
spec:
  clusterName: rides
  keys:
    partition: {name: customer, type: String}
  replication: {mode: Leaderless, factor: 3, readQuorum: 1, writeQuorum: 1}
