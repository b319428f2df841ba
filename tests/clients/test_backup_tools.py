"""Backups and point-in-time recovery with the AWS CLI and with Terraform's AWS provider."""

import json
import os
import shutil
import sys
from pathlib import Path

import pytest

from harness import backups
from harness.binaries import REPOSITORY, clean_environment, system
from harness.client import create_table

pytestmark = pytest.mark.part("backup")

ITEM = {"id": {"S": "a"}}


def test_aws_cli(dev):
    server = dev()
    client = server.client()
    create_table(client, "rides")
    client.put_item(TableName="rides", Item=ITEM)
    env = clean_environment(AWS_ACCESS_KEY_ID="any", AWS_SECRET_ACCESS_KEY="any", AWS_DEFAULT_REGION="us-east-1")

    def aws(command):
        return json.loads(system(sys.executable, "-m", "awscli", "dynamodb", "--endpoint-url", server.url, *command.split(), env=env))

    arn = aws("create-backup --table-name rides --backup-name first")["BackupDetails"]["BackupArn"]
    backups.wait_for_backup(client, arn)
    assert [backup["BackupArn"] for backup in aws("list-backups")["BackupSummaries"]] == [arn]
    aws(f"restore-table-from-backup --backup-arn {arn} --target-table-name from-backup")
    aws("update-continuous-backups --table-name rides --point-in-time-recovery-specification PointInTimeRecoveryEnabled=true")
    aws("restore-table-to-point-in-time --source-table-name rides --target-table-name latest --use-latest-restorable-time")
    for table in ("from-backup", "latest"):
        backups.wait_for_table(client, table)
        assert backups.scan(client, table) == [ITEM]


def test_terraform(dev, tmp_path):
    packages = Path(system(REPOSITORY / "scripts/setup", "terraform", seconds=900, env=dict(os.environ)).splitlines()[-1])
    server = dev()
    client = server.client()
    shutil.copy(Path(__file__).parent / "terraform/recovery/main.tf", tmp_path)

    def tofu(*arguments, **variables):
        options = [f"-var={name}={value}" for name, value in (variables | {"endpoint": server.url}).items()]
        system(packages / "bin/tofu", *arguments, *options, "-no-color", "-input=false", seconds=400, cwd=tmp_path)

    tofu("init", f"-plugin-dir={packages / 'plugins'}")
    tofu("apply", "-auto-approve", days=35, copies=0)
    assert backups.window(client, "rides")["PointInTimeRecoveryStatus"] == "ENABLED"
    client.put_item(TableName="rides", Item=ITEM)
    backups.wait_until_restorable(client, "rides", backups.mark())

    tofu("apply", "-auto-approve", days=7, copies=1)
    assert backups.window(client, "rides")["RecoveryPeriodInDays"] == 7
    assert backups.scan(client, "copy") == [ITEM]
    # The exit status is 2 if the plan is not empty.
    tofu("plan", "-detailed-exitcode", days=7, copies=1)
    tofu("destroy", "-auto-approve", days=7, copies=1)
    assert client.list_tables()["TableNames"] == []
