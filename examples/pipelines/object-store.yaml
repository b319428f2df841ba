# Writes the changes of the table `bookings` to a bucket, as one object per shard and minute.
# The Secret `lake` has the entries AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY.
# On Kubernetes, the workers need a labelled access key: see docs/operations/pipelines.md.
apiVersion: ringkv.dev/v1alpha1
kind: KvPipeline
metadata:
  name: bookings-lake
spec:
  clusterName: rides
  source: {table: bookings}
  sink:
    objectStore:
      url: s3://lake/rides
      secretName: lake
      flushInterval: 1m
