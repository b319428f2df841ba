# Two regions that can share global tables. Each is a cluster of its own, with its own CA.
# Run them locally:         kv-operator local -f examples/regions.yaml     (or: make run-regions)
# Run them on Kubernetes:   kubectl apply -f examples/regions.yaml
# `clusterRef` pairs clusters of one operator. For separate Kubernetes clusters, see
# docs/operations/regions.md.
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: us-east-1
spec:
  nodes: 3
  regions:
    name: us-east-1
    peers:
    - {name: eu-west-1, clusterRef: {name: eu-west-1}}
---
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: eu-west-1
spec:
  nodes: 3
  regions:
    name: eu-west-1
    peers:
    - {name: us-east-1, clusterRef: {name: us-east-1}}
