# Produces each change of the table `bookings` to the existing Kafka topic of the same name.
# The Secret `kafka` has the entries username, password and, for a private CA, ca.crt.
# On Kubernetes, the workers need a labelled access key: see docs/operations/pipelines.md.
apiVersion: ringkv.dev/v1alpha1
kind: KvPipeline
metadata:
  name: bookings-kafka
spec:
  clusterName: rides
  replicas: 2
  source: {table: bookings, start: Oldest}
  sink:
    kafka:
      brokers: ["kafka:9093"]
      topic: bookings
      tls: true
      sasl: SCRAM-SHA-512
      secretName: kafka
