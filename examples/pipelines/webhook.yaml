# Posts each booking with a fare to an HTTP endpoint. The table `bookings` needs a stream.
# On Kubernetes:  kubectl apply -f examples/pipelines/webhook.yaml
# Elsewhere:      kv-pipeline run -f examples/pipelines/webhook.yaml --endpoint URL
# On Kubernetes, the workers need a labelled access key: see docs/operations/pipelines.md.
apiVersion: ringkv.dev/v1alpha1
kind: KvPipeline
metadata:
  name: bookings-webhook
spec:
  clusterName: rides
  source: {table: bookings}
  filter: attribute_exists(fare)
  sink:
    # This is the address of push.py. On Kubernetes, use the address of a Service.
    webhook: {url: "http://127.0.0.1:8090/changes"}
