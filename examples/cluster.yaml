# Three nodes that store three replicas of every item, each in its own zone if there are three.
# Run it locally:         kv-operator local -f examples/cluster.yaml     (uses the zones a, b and c)
# Run it on Kubernetes:   kubectl apply -f examples/cluster.yaml
# On Kubernetes, set `zones` first. Otherwise all replicas may be placed in one zone.
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: rides
spec:
  nodes: 3
  # The zones of your Kubernetes nodes, from `kubectl get nodes -L topology.kubernetes.io/zone`:
  # zones: [zone-a, zone-b, zone-c]
