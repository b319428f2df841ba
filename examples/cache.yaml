# A cluster with a cache in front of its table `bookings`. Clients change only their endpoint.
#
#   kv-operator local -f examples/cache.yaml    # the proxy listens on 127.0.0.1:8090
#   kubectl apply -f examples/cache.yaml        # the proxies are at rides-cache:8000
#
# See docs/operations/cache.md.
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: rides
spec:
  nodes: 3
---
apiVersion: ringkv.dev/v1alpha1
kind: KvCache
metadata:
  name: rides-cache
spec:
  clusterName: rides
  # Use at least two on Kubernetes, so that a crash or a drain leaves one.
  replicas: 1
  memory: 256Mi
  # A hit reflects every write that is older than this, wherever the write was sent.
  maxStaleness: 5s
  # Requests for other tables are only passed on.
  tables:
  - name: bookings
    writePolicy: WriteThrough
