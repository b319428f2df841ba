"""Helpers for tests on a real Kubernetes cluster.

- Kubernetes clusters: `kind` (also the base class), `existing` (an existing cluster) and
  `control_plane` (an API server without nodes).
- ringkv resources: `operator`, `cluster`, `table` and `volume`.
- `reader` reads objects without starting kubectl each time.
"""
