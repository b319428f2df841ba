# Alerts of the nodes. They need the PodMonitor's labels: job, namespace, pod, zone, ringkv_cluster.
groups:
- name: ringkv-nodes
  rules:
  - alert: RingkvLeaderless
    expr: max by (namespace, ringkv_cluster) (ringkv_partitions_leaderless) > 0
    for: 1m
    labels: {severity: critical}
    annotations:
      summary: Partitions of {{ $labels.namespace }}/{{ $labels.ringkv_cluster }} have no leader
      description: >-
        For a minute a node has known no leader of {{ $value }} of its partitions: requests for them fail. Look which nodes are down
        (`kubectl ringkv status -n {{ $labels.namespace }} -c {{ $labels.ringkv_cluster }}`) and bring them back; if all are up, read their logs.
      condition: Ready Leaderless
      runbook: operator/DESIGN.md#conditions
  - alert: RingkvNodesDown
    # The pod of a worker that is gone stays, long after its node was replaced: then the operator says that nothing is wrong.
    expr: >-
      count by (namespace, ringkv_cluster) (up{job="ringkv-node"} == 0) > 1
      unless on (namespace, ringkv_cluster)
      label_replace(ringkv_operator_cluster_condition{type="Degraded"} == 0, "ringkv_cluster", "$1", "name", "(.+)")
    for: 2m
    labels: {severity: critical}
    annotations:
      summary: "{{ $value }} nodes of {{ $labels.namespace }}/{{ $labels.ringkv_cluster }} do not answer"
      description: >-
        Partitions with two copies on them may have lost their quorum. Look at the pods and at their workers
        (`kubectl get pods -n {{ $labels.namespace }} -l ringkv.dev/cluster={{ $labels.ringkv_cluster }} -o wide`) and bring the workers back; delete no
        volume.
      condition: Degraded QuorumLost
      runbook: operator/DESIGN.md#conditions
  - alert: RingkvNodeDown
    expr: >-
      up{job="ringkv-node"} == 0
      unless on (namespace, ringkv_cluster)
      label_replace(ringkv_operator_cluster_condition{type="Degraded"} == 0, "ringkv_cluster", "$1", "name", "(.+)")
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: Node {{ $labels.namespace }}/{{ $labels.pod }} does not answer
      description: >-
        Its metrics can't be read for five minutes. What it keeps is a copy short. Look at the pod's events and last words
        (`kubectl describe pod {{ $labels.pod }} -n {{ $labels.namespace }}`); a node that stays away is replaced after `spec.repair.after`, or at once by
        `kubectl ringkv replace`.
      condition: Degraded NodesDown
      runbook: operator/DESIGN.md#conditions
  - alert: RingkvNodeSilent
    expr: max by (namespace, ringkv_cluster) (ringkv_gossip_suspects) > 0
    # After ten minutes its peers forget who is silent.
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: Nodes of {{ $labels.namespace }}/{{ $labels.ringkv_cluster }} hear nothing of {{ $value }} others
      description: >-
        A node is away, or the network between some of them is cut. `kubectl ringkv status -n {{ $labels.namespace }} -c {{ $labels.ringkv_cluster }}` names
        it; if its pod runs, look for NetworkPolicies and trouble between workers on port 7001.
      condition: Degraded NodesUnresponsive
      runbook: operator/DESIGN.md#conditions
  - alert: RingkvNodeRestarts
    # By pod: one that is made anew has another address, and so another series.
    expr: >-
      max by (namespace, ringkv_cluster, pod) (max_over_time(ringkv_starts[30m]))
      - min by (namespace, ringkv_cluster, pod) (min_over_time(ringkv_starts[30m])) > 2
    for: 1m
    labels: {severity: warning}
    annotations:
      summary: Node {{ $labels.namespace }}/{{ $labels.pod }} restarts again and again
      description: >-
        It has started {{ $value }} times in 30 minutes. `kubectl logs {{ $labels.pod }} -n {{ $labels.namespace }} --previous` has its last words, and the
        exit status says what is wrong (node/DESIGN.md, "Exit statuses"); where it was killed for its memory, raise `spec.resources`.
      condition: Degraded NodesDown
      runbook: operator/DESIGN.md#conditions
  - alert: RingkvWritesRefused
    # A node refuses writes below the larger of 256 MiB and 2 % of its disk.
    expr: ringkv_disk_free_bytes < clamp_min(0.02 * ringkv_disk_size_bytes, 268435456)
    for: 1m
    labels: {severity: critical}
    annotations:
      summary: Node {{ $labels.namespace }}/{{ $labels.pod }} refuses writes since its disk is full
      description: >-
        {{ $value | humanize1024 }}B are free; reads go on. Raise `spec.storage.size` of KvCluster {{ $labels.ringkv_cluster }}, add nodes, or delete data;
        writes go on by themselves once there is room.
      condition: Degraded WritesRejected
      runbook: operator/DESIGN.md#conditions
  - alert: RingkvDiskNearlyFull
    # Where volumes grow by themselves it is over before long, or the operator says that they don't.
    expr: >-
      ringkv_disk_free_bytes / ringkv_disk_size_bytes < 0.15
      unless on (namespace, ringkv_cluster)
      label_replace(ringkv_operator_cluster_volumes_grow == 1, "ringkv_cluster", "$1", "name", "(.+)")
    for: 15m
    labels: {severity: warning}
    annotations:
      summary: The disk of node {{ $labels.namespace }}/{{ $labels.pod }} is nearly full
      description: >-
        {{ $value | humanizePercentage }} are free. Let volumes grow by themselves with `spec.storage.growth`, raise its limit or `spec.storage.size`, or add
        nodes before writes are refused.
      condition: Degraded VolumesAtLimit
      runbook: operator/DESIGN.md#conditions
  - alert: RingkvDiskFills
    expr: >-
      predict_linear(ringkv_disk_free_bytes[3h], 86400) < 0
      and ringkv_disk_free_bytes / ringkv_disk_size_bytes < 0.4
      unless on (namespace, ringkv_cluster)
      label_replace(ringkv_operator_cluster_volumes_grow == 1, "ringkv_cluster", "$1", "name", "(.+)")
    for: 1h
    labels: {severity: warning}
    annotations:
      summary: The disk of node {{ $labels.namespace }}/{{ $labels.pod }} will be full within a day
      description: >-
        At the pace of the last three hours. See what is written, and give KvCluster {{ $labels.ringkv_cluster }} more `spec.storage.size`, growth or nodes in
        time.
      condition: Degraded WritesRejected
      runbook: operator/DESIGN.md#conditions
  - alert: RingkvErrors
    # Faults of the cluster, not of its clients.
    expr: >-
      sum by (namespace, ringkv_cluster) (rate(ringkv_dynamo_errors_total{error=~"InternalServerError|ServiceUnavailableException"}[5m]))
      / sum by (namespace, ringkv_cluster) (rate(ringkv_dynamo_requests_total[5m])) > 0.01
      or sum by (namespace, ringkv_cluster) (rate(ringkv_kv_errors_total{error=~"InternalServerError|ServiceUnavailableException"}[5m]))
      / sum by (namespace, ringkv_cluster) (rate(ringkv_kv_requests_total[5m])) > 0.01
    for: 5m
    labels: {severity: critical}
    annotations:
      summary: "{{ $value | humanizePercentage }} of the requests to {{ $labels.namespace }}/{{ $labels.ringkv_cluster }} fail"
      description: >-
        The cluster answers them with InternalServerError or ServiceUnavailableException. See the other alerts of this cluster and its conditions
        (`kubectl describe kvcluster {{ $labels.ringkv_cluster }} -n {{ $labels.namespace }}`), then the nodes' logs.
      condition: Degraded QuorumLost
      runbook: operator/DESIGN.md#conditions
  - alert: RingkvSlowLog
    expr: >-
      histogram_quantile(0.99, sum by (namespace, ringkv_cluster, pod, le) (rate(ringkv_raft_log_append_duration_seconds_bucket[5m]))) > 0.25
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: The disk of node {{ $labels.namespace }}/{{ $labels.pod }} is slow
      description: >-
        One append to the log in a hundred takes {{ $value | humanizeDuration }}, fsync included, and writes wait for it. Look whether others use the same
        disk or its limits are reached; take a faster class in `spec.storage`, or replace the node.
      runbook: operator/DESIGN.md#monitoring
  - alert: RingkvShardsBusy
    expr: avg_over_time(ringkv_shard_queue_events[5m]) > 5000
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: Node {{ $labels.namespace }}/{{ $labels.pod }} has more work than it can do
      description: >-
        {{ $value | humanize }} events wait for its shard threads. Give KvCluster {{ $labels.ringkv_cluster }} more CPU or nodes; `kubectl ringkv top` shows
        what is hot.
      condition: HotKey KeyTooHot
      runbook: operator/DESIGN.md#conditions
  - alert: RingkvClientsEvicted
    expr: sum by (namespace, pod, ringkv_cluster, budget) (rate(ringkv_client_evictions_total[2m])) > 0
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: Node {{ $labels.namespace }}/{{ $labels.pod }} keeps closing client connections
      description: >-
        The node's memory budget "{{ $labels.budget }}" has been full for ten minutes, so it ends the
        oldest connections or uploads. Look for unauthenticated traffic, very large connection pools
        and slow clients, or give KvCluster {{ $labels.ringkv_cluster }} more memory.
      runbook: docs/limits.md#monitoring
  - alert: RingkvIndexesLag
    expr: max by (namespace, ringkv_cluster) (ringkv_index_lag_seconds) > 60
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: Global indexes of {{ $labels.namespace }}/{{ $labels.ringkv_cluster }} lack changes of the last {{ $value | humanizeDuration }}
      description: >-
        Queries of global indexes answer with old items. Partitions of an index have no leader, or take more writes than they can: see the other alerts, and
        `kubectl ringkv top`.
      condition: Degraded QuorumLost
      runbook: operator/DESIGN.md#conditions
  - alert: RingkvIndexBuildStalled
    # The time left is not exported while a build makes no progress.
    expr: >-
      max by (namespace, ringkv_cluster, account, table, index) (ringkv_index_build_done_ratio)
      unless max by (namespace, ringkv_cluster, account, table, index) (ringkv_index_build_remaining_seconds)
    for: 30m
    labels: {severity: warning}
    annotations:
      summary: The build of index {{ $labels.index }} on table {{ $labels.table }} in {{ $labels.namespace }}/{{ $labels.ringkv_cluster }} makes no progress
      description: >-
        The index cannot be queried until it is built. Check for full disks and for partitions
        without a leader. A table in which one partition key holds most items can also cause this
        alert, because progress within one key is not measured.
      runbook: operator/DESIGN.md#monitoring
  - alert: RingkvCopiesAgain
    # Snapshots of healthy nodes are of moves, which end.
    expr: sum by (namespace, ringkv_cluster) (rate(ringkv_raft_snapshots_sent_total[15m])) > 0
    for: 6h
    labels: {severity: warning}
    annotations:
      summary: Replicas of {{ $labels.namespace }}/{{ $labels.ringkv_cluster }} are copied anew all the time
      description: >-
        Snapshots have been sent for six hours. Either data move on purpose (`kubectl describe kvcluster {{ $labels.ringkv_cluster }} -n {{ $labels.namespace }}`
        says so under Progressing), or a replica falls behind again and again: look for a node that is slow or restarts.
      condition: Progressing Rebalancing
      runbook: operator/DESIGN.md#conditions
  - alert: RingkvClockWrong
    # Half a second ahead, a node leads nothing.
    expr: abs(ringkv_clock_offset_seconds) > 1
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: The clock of node {{ $labels.namespace }}/{{ $labels.pod }} is wrong
      description: >-
        It is {{ $value | humanizeDuration }} away from those of most nodes. One that is ahead leads no partitions, so others do its work; dates that the node gives
        are wrong. See that its worker's clock is synchronised (`timedatectl`, `chronyc tracking`).
      runbook: operator/DESIGN.md#monitoring
  - alert: RingkvCertificateExpires
    # Certificates are renewed in the last third of their life, of a year where `spec.tls` says nothing.
    expr: ringkv_peer_certificate_expiry_timestamp_seconds - time() < 3 * 86400
    for: 10m
    labels: {severity: critical}
    annotations:
      summary: The certificate of node {{ $labels.namespace }}/{{ $labels.pod }} ends in {{ $value | humanizeDuration }}
      description: >-
        It should have been renewed long ago; without it the node is cut off. See whether an operator is at work and what KvCluster
        {{ $labels.ringkv_cluster }} waits for, and the node's log for certificates that it refused.
      condition: Progressing RotatingCertificates
      runbook: operator/DESIGN.md#conditions
  - alert: RingkvCertificateRefused
    expr: increase(ringkv_peer_certificate_reload_failures_total[30m]) > 0
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: Node {{ $labels.namespace }}/{{ $labels.pod }} could not use a changed certificate
      description: >-
        It goes on with the one that it has loaded. Its log says what is wrong with the files; if the CA comes of a Secret of yours, compare the Secret with
        `spec.tls.secretName`.
      condition: Degraded CertificateRejected
      runbook: operator/DESIGN.md#conditions
