# Alerts about the replication between regions. They need the labels that the PodMonitor adds. The
# label `peer` names the other region.
groups:
- name: ringkv-regions
  rules:
  - alert: RingkvRegionDown
    expr: max by (namespace, ringkv_cluster, peer) (ringkv_region_up) == 0
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: "{{ $labels.namespace }}/{{ $labels.ringkv_cluster }} cannot replicate to region {{ $labels.peer }}"
      description: >-
        This region keeps serving, but its writes do not reach the other one. Read the cause with
        `kubectl ringkv regions -n {{ $labels.namespace }} -c {{ $labels.ringkv_cluster }}`. The
        region catches up by itself when it returns.
      condition: RegionsReady RegionUnreachable
      runbook_url: docs/runbooks/alerts.md#ringkvregiondown
  - alert: RingkvRegionCatchingUp
    expr: max by (namespace, ringkv_cluster) (ringkv_region_catching_up) == 1
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: "{{ $labels.namespace }}/{{ $labels.ringkv_cluster }} serves no global tables after an outage"
      description: >-
        It waits for the writes that it has missed. After `spec.regions.catchUpTimeout`, it serves
        stale items instead. Check that the backlog in the other regions falls, and raise that
        setting if it needs longer.
      condition: RegionsReady RegionCatchingUp
      runbook_url: docs/runbooks/alerts.md#ringkvregioncatchingup
  - alert: RingkvRegionRolledBack
    expr: max by (namespace, ringkv_cluster, peer) (ringkv_region_rolled_back) == 1
    for: 1m
    labels: {severity: critical}
    annotations:
      summary: "{{ $labels.namespace }}/{{ $labels.ringkv_cluster }} and region {{ $labels.peer }} have different histories"
      description: >-
        One of them has started from older volumes or is a copy, so they exchange no data until it
        is seeded again. Find out which one with
        `kubectl ringkv regions -n {{ $labels.namespace }} -c {{ $labels.ringkv_cluster }}`.
      condition: RegionsReady RegionRolledBack
      runbook_url: docs/runbooks/alerts.md#ringkvregionrolledback
  - alert: RingkvRegionLagHigh
    # The lag of a region that is down only repeats RingkvRegionDown.
    expr: >-
      max by (namespace, ringkv_cluster, peer) (ringkv_region_lag_seconds) > 60
      and max by (namespace, ringkv_cluster, peer) (ringkv_region_up) == 1
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: Region {{ $labels.peer }} lags {{ $value | humanizeDuration }} behind {{ $labels.namespace }}/{{ $labels.ringkv_cluster }}
      description: >-
        Reads in that region return stale items, and more writes would be lost with this one. Unless
        it is catching up after an outage, check its load, its disks and the bandwidth of the link.
      runbook_url: docs/runbooks/alerts.md#ringkvregionlaghigh
  - alert: RingkvRegionRemovalApproaching
    expr: max by (namespace, ringkv_cluster, peer) (ringkv_region_removal_ratio) >= 0.5
    for: 1m
    labels: {severity: critical}
    annotations:
      summary: Region {{ $labels.peer }} will be removed from the global tables of {{ $labels.namespace }}/{{ $labels.ringkv_cluster }}
      description: >-
        It is unreachable or writes no rows, and has used {{ $value | humanizePercentage }} of
        `spec.regions.removePeerAfter` or of the disk space for tombstones. After the removal, the
        region keeps its data, but its unsent writes reach no other region. Repair it, or raise that
        setting and the size of the volumes.
      condition: Degraded RegionUnreachable
      runbook_url: docs/runbooks/alerts.md#ringkvregionremovalapproaching
  - alert: RingkvRegionHorizonStalled
    # An unreachable region stops the horizon too, but has its own alerts.
    expr: >-
      max by (namespace, ringkv_cluster) (ringkv_region_horizon_age_seconds) > 3600
      and min by (namespace, ringkv_cluster) (ringkv_region_up) == 1
    for: 1h
    labels: {severity: warning}
    annotations:
      summary: Global tables of {{ $labels.namespace }}/{{ $labels.ringkv_cluster }} have not purged tombstones for {{ $value | humanizeDuration }}
      description: >-
        All peers are up, but some region has not confirmed that its writes were delivered. Deleted
        items keep using disk space, and TTL is delayed. Check each region for partitions without a
        leader, for a replica that is being created, and for a peer that it cannot reach.
      runbook_url: docs/runbooks/alerts.md#ringkvregionhorizonstalled
  - alert: RingkvRegionClockSkew
    expr: max by (namespace, ringkv_cluster, peer) (abs(ringkv_region_clock_offset_seconds)) > 1
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: The clocks of region {{ $labels.peer }} and {{ $labels.namespace }}/{{ $labels.ringkv_cluster }} differ by {{ $value | humanizeDuration }}
      description: >-
        Of two concurrent writes, the one from the region whose clock is ahead wins, even if it was
        made earlier. Check the time synchronization of the Kubernetes nodes in both regions.
      runbook_url: docs/runbooks/alerts.md#ringkvregionclockskew
  - alert: RingkvRegionsDiverged
    expr: sum by (namespace, ringkv_cluster, peer) (increase(ringkv_region_divergent_items_total[1h])) > 0
    for: 1m
    labels: {severity: warning}
    annotations:
      summary: Items differed between region {{ $labels.peer }} and {{ $labels.namespace }}/{{ $labels.ringkv_cluster }}
      description: >-
        The periodic comparison found items that replication should already have delivered. This
        indicates a bug or damaged data. Save the nodes' logs in both regions, and report it.
      runbook_url: docs/runbooks/alerts.md#ringkvregionsdiverged
