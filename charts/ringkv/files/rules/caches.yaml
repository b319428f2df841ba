# Alerts about the proxies of KvCaches. They need the label `cache`, which the PodMonitor adds.
groups:
- name: ringkv-caches
  rules:
  - alert: RingkvCacheProxyDown
    expr: max by (namespace, cache, pod) (up{job="ringkv-cache"}) == 0
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: Proxy {{ $labels.namespace }}/{{ $labels.pod }} is down
      description: >-
        The other proxies serve its clients. Read the cause with
        `kubectl describe kvcache {{ $labels.cache }} -n {{ $labels.namespace }}`.
      runbook_url: docs/runbooks/alerts.md#ringkvcacheproxydown
  - alert: RingkvCacheStale
    expr: >-
      max by (namespace, cache, pod) (ringkv_cache_staleness_seconds)
      > max by (namespace, cache, pod) (ringkv_cache_staleness_limit_seconds)
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: Proxy {{ $labels.namespace }}/{{ $labels.pod }} bypasses part of its cache
      description: >-
        It has not heard from some partition for {{ $value | humanizeDuration }}, so it passes that
        partition's reads on to the cluster.
      runbook_url: docs/runbooks/alerts.md#ringkvcachestale
  - alert: RingkvCacheTooSmall
    # A low hit rate alone may be the nature of the workload, and more memory would not help.
    expr: >-
      sum by (namespace, cache) (rate(ringkv_cache_requests_total{result="miss"}[15m]))
      > sum by (namespace, cache) (rate(ringkv_cache_requests_total{result="hit"}[15m]))
      and sum by (namespace, cache) (rate(ringkv_cache_evictions_total[15m])) > 10
    for: 30m
    labels: {severity: warning}
    annotations:
      summary: Cache {{ $labels.namespace }}/{{ $labels.cache }} is full and misses most reads
      description: >-
        Entries are evicted before they are read again. Raise spec.memory, or cache fewer tables.
      runbook_url: docs/runbooks/alerts.md#ringkvcachetoosmall
  - alert: RingkvCacheWritesLost
    expr: sum by (namespace, cache) (increase(ringkv_cache_lost_writes_total[1h])) > 0
    for: 1m
    labels: {severity: critical}
    annotations:
      summary: Cache {{ $labels.namespace }}/{{ $labels.cache }} has lost acknowledged writes
      description: >-
        A proxy acknowledged buffered puts immediately, and then could not commit them. Its log
        names the table and the error.
      runbook_url: docs/runbooks/alerts.md#ringkvcachewriteslost
