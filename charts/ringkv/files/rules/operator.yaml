# Alerts of the operator. They need the ServiceMonitor's labels: job, namespace, pod; and that the namespace of a KvCluster is left as the operator tells it
# (honorLabels).
groups:
- name: ringkv-operator
  rules:
  - alert: RingkvOperatorAway
    expr: absent(up{job="ringkv-operator"} == 1)
    for: 5m
    labels: {severity: critical}
    annotations:
      summary: No operator of ringkv runs
      description: >-
        Clusters serve on, but nobody replaces nodes, grows volumes, renews certificates or heeds changed specs. Look at the pods of the operator's Deployment:
        their events, and `kubectl logs --previous`.
      runbook: operator/DESIGN.md#monitoring
  - alert: RingkvOperatorWithoutLeader
    expr: max by (namespace) (ringkv_operator_is_leader) == 0
    for: 2m
    labels: {severity: critical}
    annotations:
      summary: No operator in {{ $labels.namespace }} has the lease
      description: >-
        All stand by. `kubectl get leases -n {{ $labels.namespace }}` names the holder; the operators' logs say why they can't have it, often a Role that
        is missing or an API server out of reach.
      runbook: operator/DESIGN.md#monitoring
  - alert: RingkvOperatorIdle
    # Each cluster is looked at every five minutes at least.
    expr: ringkv_operator_clusters > 0 and rate(ringkv_operator_reconcile_seconds_count[10m]) == 0
    for: 5m
    labels: {severity: critical}
    annotations:
      summary: The operator {{ $labels.namespace }}/{{ $labels.pod }} looks after nothing
      description: >-
        It knows {{ $value }} KvClusters and has finished no round for ten minutes. Read its log, then delete the pod: another takes over, and rounds that were
        cut off are taken up again.
      runbook: operator/DESIGN.md#monitoring
  - alert: RingkvClusterNotReady
    # What the operator sees and says itself. A restart takes it to 0 for the seconds after which the node is back.
    expr: min by (namespace, name) (ringkv_operator_cluster_condition{type="Ready"}) == 0
    for: 15m
    labels: {severity: critical}
    annotations:
      summary: The KvCluster {{ $labels.namespace }}/{{ $labels.name }} is not Ready
      description: >-
        For a quarter of an hour not all nodes that bear data serve, or partitions lack a leader, or a person must decide first. The conditions say which:
        `kubectl ringkv status {{ $labels.name }} -n {{ $labels.namespace }}`. A cluster that was stopped or is being made for the first time is not Ready either.
      condition: Ready NodesNotUp
      runbook: operator/DESIGN.md#conditions
  - alert: RingkvClusterDegraded
    # Longer than a node that is gone takes to be replaced, as it comes (spec.repair.after) and with what it held to be copied.
    expr: max by (namespace, name) (ringkv_operator_cluster_condition{type="Degraded"}) == 1
    for: 30m
    labels: {severity: warning}
    annotations:
      summary: Something is wrong with the KvCluster {{ $labels.namespace }}/{{ $labels.name }} and does not mend by itself
      description: >-
        It has been Degraded for half an hour. `kubectl get kvcluster {{ $labels.name }} -n {{ $labels.namespace }} -o yaml` has the condition's reason and message,
        which name the nodes and what to do.
      condition: Degraded UnderReplicated
      runbook: operator/DESIGN.md#conditions
  - alert: RingkvHotKey
    expr: max by (namespace, name) (ringkv_operator_cluster_condition{type="HotKey"}) == 1
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: One key of the KvCluster {{ $labels.namespace }}/{{ $labels.name }} takes more than a partition can serve
      description: >-
        Requests for it are refused or wait, and neither a split nor more nodes help. `kubectl ringkv top keys -n {{ $labels.namespace }} -c {{ $labels.name }}`
        names it: spread it over several keys, or cache what is read.
      condition: HotKey KeyTooHot
      runbook: operator/DESIGN.md#conditions
  - alert: RingkvSplitsBlocked
    expr: max by (namespace, name) (ringkv_operator_cluster_condition{type="SplitsBlocked"}) == 1
    for: 15m
    labels: {severity: warning}
    annotations:
      summary: Partitions of the KvCluster {{ $labels.namespace }}/{{ $labels.name }} cannot split
      description: >-
        Nodes hold as many replicas as their memory allows, so large or busy partitions cannot split
        and new tables may be rejected. Raise `spec.nodes` or the memory limit in `spec.resources`,
        or delete unused tables and indexes.
      condition: SplitsBlocked ReplicaLimitReached
      runbook: operator/DESIGN.md#conditions
  - alert: RingkvOperatorFails
    expr: >-
      sum by (namespace) (rate(ringkv_operator_reconciles_total{outcome="failed"}[10m]))
      / sum by (namespace) (rate(ringkv_operator_reconciles_total[10m])) > 0.2
    for: 15m
    labels: {severity: warning}
    annotations:
      summary: "{{ $value | humanizePercentage }} of the operator's rounds fail"
      description: >-
        The log of the leader names the cluster and the reason (`reconcile failed`). Others are not held up.
      condition: Degraded StepFailed
      runbook: operator/DESIGN.md#conditions
  - alert: RingkvOperatorTablesFail
    expr: >-
      sum by (namespace) (rate(ringkv_operator_table_reconciles_total{outcome="failed"}[10m]))
      / sum by (namespace) (rate(ringkv_operator_table_reconciles_total[10m])) > 0.2
    for: 15m
    labels: {severity: warning}
    annotations:
      summary: "{{ $value | humanizePercentage }} of the operator's looks at KvTables fail"
      description: >-
        `kubectl get kvtable -A` shows which are not Ready, and their conditions say why.
      condition: Ready NodesUnreachable
      runbook: operator/DESIGN.md#conditions
  - alert: RingkvOperatorRefused
    expr: sum by (namespace, verb, kind) (rate(ringkv_operator_api_calls_total{outcome="refused"}[10m])) > 0
    for: 15m
    labels: {severity: warning}
    annotations:
      summary: The API server refuses to {{ $labels.verb }} {{ $labels.kind }} for the operator
      description: >-
        A Role lacks a rule, a definition is missing, a quota is used up, or a webhook says no: the operator's log has the API server's words. `helm upgrade`
        brings Roles and definitions up to date. What can't be listed keeps the operator from doing anything.
      condition: Degraded StepFailed
      runbook: operator/DESIGN.md#conditions
