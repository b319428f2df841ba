# A cluster with its own pod settings, and a table with indexes, a stream, tags and a limit.
# Create them:   kubectl apply -f examples/production.yaml
apiVersion: ringkv.dev/v1alpha1
kind: KvCluster
metadata:
  name: shop
spec:
  nodes: 3
  resources: {requests: {cpu: 100m, memory: 512Mi}, limits: {memory: 512Mi}}
  service:
    labels: {team: shop}
  storage:
    size: 10Gi
    labels: {team: shop}
  pod:
    labels: {team: shop}
    env: [{name: RUST_BACKTRACE, value: "1"}]
    volumes: [{name: scratch, emptyDir: {}}]
    volumeMounts: [{name: scratch, mountPath: /tmp}]
    topologySpreadConstraints:
    - {maxSkew: 1, topologyKey: kubernetes.io/hostname, whenUnsatisfiable: ScheduleAnyway}
---
apiVersion: ringkv.dev/v1alpha1
kind: KvTable
metadata:
  name: orders
spec:
  clusterName: shop
  keys:
    partition: {name: customer, type: String}
    sort: {name: placed, type: Number}
  localIndexes:
  - name: by-total
    sort: {name: total, type: Number}
  globalIndexes:
  - name: by-state
    keys:
      partition: {name: state, type: String}
      sort: {name: placed, type: Number}
    projection: {type: KeysOnly}
  stream: NewAndOldImages
  tags: {team: shop}
  maxThroughput: {readUnits: 4000, writeUnits: 1000}
