"""Requests for the conformance tests, and the means to compare their responses.

- The reference server: `dynamodb_local`.
- Fixed requests: `cases`, `statements`, `limits` and `error_pairs`.
- Generated requests: `model_requests` and the `random_*` modules.
- Comparison: `responses` and `streams`.
"""
