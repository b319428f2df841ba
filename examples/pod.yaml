# A client of the KvCluster `rides` (examples/cluster.yaml) that lists its tables with the AWS CLI.
# The pod must be in the same namespace as the cluster.
# Run it:   kubectl apply -f examples/pod.yaml; kubectl logs -f client
apiVersion: v1
kind: Pod
metadata:
  name: client
spec:
  restartPolicy: Never
  containers:
  - name: client
    image: amazon/aws-cli
    args: [dynamodb, list-tables]
    envFrom:
    - secretRef: {name: rides-credentials}        # AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY
    env:
    # SDKs need a region to sign requests, and read one of these two variables. Any region works.
    - {name: AWS_REGION, value: us-east-1}
    - {name: AWS_DEFAULT_REGION, value: us-east-1}
    - {name: AWS_ENDPOINT_URL_DYNAMODB, value: "http://rides:8000"}
