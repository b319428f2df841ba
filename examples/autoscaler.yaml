# Scales the KvCluster of examples/cluster.yaml to the number of nodes that the operator recommends.
# It needs a provider of external metrics. See docs/operations/capacity.md.
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  name: rides
spec:
  scaleTargetRef:
    apiVersion: ringkv.dev/v1alpha1
    kind: KvCluster
    name: rides
  # Use multiples of the number of zones, and no fewer nodes than the replication factor.
  minReplicas: 3
  maxReplicas: 12
  metrics:
    - type: External
      external:
        metric:
          name: ringkv_operator_recommended_nodes
          selector:
            matchLabels:
              name: rides
        # With an average of 1 per node, the number of nodes equals the metric.
        target:
          type: AverageValue
          averageValue: "1"
