"""SeaweedFS as an S3 server, with an access key and a certificate from a private CA."""

import functools
import json
import os
from pathlib import Path

import boto3
from botocore.config import Config
from botocore.exceptions import BotoCoreError, ClientError

from .binaries import REPOSITORY, system
from .ports import free_ports
from .process import Process
from .wait import eventually

KEY = {"AWS_ACCESS_KEY_ID": "first-key", "AWS_SECRET_ACCESS_KEY": "first-secret"}
SECOND_KEY = {"AWS_ACCESS_KEY_ID": "second-key", "AWS_SECRET_ACCESS_KEY": "second-secret"}
#: The nodes' keys can use the first two buckets, and cannot create others.
BUCKETS = ("backups", "exchange", "forbidden")


@functools.cache
def _program():
    packages = system(REPOSITORY / "scripts/setup", "seaweedfs", seconds=900, env=dict(os.environ))
    return Path(packages.splitlines()[-1]) / "bin/weed"


def _identity(name, key_id, secret, actions):
    return {"name": name, "credentials": [{"accessKey": key_id, "secretKey": secret}], "actions": actions}


class S3:
    """A running server. `endpoint` uses TLS, and `ca` is the file with its CA certificate."""

    def __init__(self, root, address="127.0.0.1"):
        self.root, self.address, self.ca = root, address, root / "ca.crt"
        (root / "data").mkdir(parents=True)
        self._issue_certificate()
        actions = [f"{action}:{bucket}" for action in ("Read", "Write", "List") for bucket in BUCKETS[:2]]
        identities = [_identity(f"nodes-{n}", *key.values(), actions) for n, key in enumerate((KEY, SECOND_KEY))]
        (root / "s3.json").write_text(json.dumps({"identities": [*identities, _identity("test", "test", "test", ["Admin"])]}))
        names = [f"{part}.port{kind}" for part in ("master", "volume", "filer", "s3") for kind in ("", ".grpc")]
        ports = dict(zip([*names, "s3.port.https"], free_ports(len(names) + 1), strict=True))
        options = ports | {
            "ip": address,
            "dir": root / "data",
            "s3.config": root / "s3.json",
            "s3.cert.file": root / "server.crt",
            "s3.key.file": root / "server.key",
            "s3.port.iceberg": 0,
            "volume.max": 100,
            "volume.minFreeSpace": "100MiB",
            "master.volumeSizeLimitMB": 256,
        }
        self.process = Process([_program(), "server", "-s3", *(f"-{name}={value}" for name, value in options.items())], root / "log", cwd=root)
        self.endpoint = f"https://{address}:{ports['s3.port.https']}"
        self.client = boto3.session.Session().client(
            "s3",
            endpoint_url=self.endpoint,
            verify=str(self.ca),
            region_name="us-east-1",
            aws_access_key_id="test",
            aws_secret_access_key="test",
            config=Config(retries={"total_max_attempts": 1}, request_checksum_calculation="when_required"),
        )
        eventually("the S3 server stores objects", self._create_buckets, 120, every=0.2)

    def _issue_certificate(self):
        new = ("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-days", "2")
        system(*new, "-subj", "/CN=ca", "-keyout", "ca.key", "-out", "ca.crt", "-addext", "keyUsage=keyCertSign", cwd=self.root)
        leaf = ("-addext", f"subjectAltName=IP:{self.address}", "-addext", "basicConstraints=CA:FALSE")
        system(*new, "-subj", "/CN=s3", "-keyout", "server.key", "-out", "server.crt", "-CA", "ca.crt", "-CAkey", "ca.key", *leaf, cwd=self.root)

    def _create_buckets(self):
        assert self.process.child.poll() is None, self.process.output()
        try:
            existing = {bucket["Name"] for bucket in self.client.list_buckets()["Buckets"]}
            for name in BUCKETS:
                if name not in existing:
                    self.client.create_bucket(Bucket=name)
                self.put(name, "ready", b"x")
        except (BotoCoreError, ClientError):
            return False
        return True

    def keys(self, bucket, prefix=""):
        pages = self.client.get_paginator("list_objects_v2").paginate(Bucket=bucket, Prefix=prefix)
        return [found["Key"] for page in pages for found in page.get("Contents", [])]

    def get(self, bucket, key):
        return self.client.get_object(Bucket=bucket, Key=key)["Body"].read()

    def put(self, bucket, key, content):
        self.client.put_object(Bucket=bucket, Key=key, Body=content)
