# Everything on.
replicas: 3
image: {repository: registry.example/kv-operator, tag: "1.2.3", pullPolicy: Always, pullSecrets: [{name: pull}]}
nodeImage: {repository: registry.example/kv-node, tag: "1.2.3", pullSecrets: [{name: pull}]}
serviceAccount: {name: ringkv, annotations: {example.com/role: ringkv}}
podDisruptionBudget: {enabled: true, minAvailable: 2}
logLevel: debug
podAnnotations: {example.com/team: storage}
podLabels: {team: storage}
nodeSelector: {kubernetes.io/os: linux}
tolerations: [{key: control, operator: Exists}]
affinity: {nodeAffinity: {}}
priorityClassName: system-cluster-critical
serviceMonitor: {enabled: true, interval: 15s, labels: {release: prometheus}}
podMonitor: {enabled: true, interval: 1m30s, labels: {release: prometheus, app.kubernetes.io/name: other}}
prometheusRule: {enabled: true, labels: {release: prometheus}, disabled: [RingkvDiskFillingUp]}
dashboards: {enabled: true, namespace: grafana, annotations: {grafana_folder: ringkv}}
networkPolicy:
  enabled: true
  nodeNamespaces: [rides, shops]
  clientsFrom: [{podSelector: {matchLabels: {app: shop}}}]
  regionsFrom: [{ipBlock: {cidr: 10.20.0.0/16}}]
  metricsFrom: [{namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: monitoring}}}]
