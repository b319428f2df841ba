"""`make steady`: a constant load for hours, under which no resource may keep growing.

- `workload` sends the requests.
- `growth` judges the samples, and needs no cluster.
- `run` starts the cluster and takes the samples, and `plot` draws them.
"""
