# Totals rides per city and minute. Clients post JSON arrays of events to /events on port 8080:
#   [{"city": "Oslo", "fare": 21.5, "at": 1767225600}]
# On Kubernetes, the workers need a labelled access key: see docs/operations/pipelines.md.
apiVersion: ringkv.dev/v1alpha1
kind: KvPipeline
metadata:
  name: city-totals
spec:
  clusterName: rides
  source: {http: {}}
  aggregate:
    groupBy: [city]
    window: {size: 1m, timeAttribute: at, lateness: 1h}
    values: {rides: count, revenue: sum(fare), top: max(fare)}
  sink: {table: city-totals}
