# A cluster that requires access keys and TLS, with a key for an application and one for reports.
# On Kubernetes:  kubectl apply -f examples/access.yaml
# On a laptop:    kv-operator local -f examples/access.yaml
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: secure
spec:
  nodes: 3
  auth: {mode: Generated}  # The default on Kubernetes.
  clientTls: {mode: Required}
---
apiVersion: ringkv.dev/v1alpha1
kind: KvAccessKey
metadata:
  name: booking-service
spec:
  clusterName: secure
  role: ReadWrite
  tables: [bookings, "riders-*"]
---
apiVersion: ringkv.dev/v1alpha1
kind: KvAccessKey
metadata:
  name: reports
spec:
  clusterName: secure
  role: ReadOnly
