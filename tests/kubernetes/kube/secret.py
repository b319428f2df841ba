"""Secrets that specs name, and Secrets that the operator writes."""

import base64


def allowed_secret(name, entries):
    """Returns the manifest of a Secret that a spec may name."""
    metadata = {"name": name, "labels": {"ringkv.dev/allow-use": "true"}}
    data = {key: base64.b64encode(text.encode()).decode() for key, text in entries.items()}
    return {"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "data": data}


def entries_of(secret):
    return {key: base64.b64decode(data).decode() for key, data in secret["data"].items()}
