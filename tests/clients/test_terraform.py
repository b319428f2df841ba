"""Applies clients/terraform, a table with a `replica` block, with Terraform's AWS provider."""

import json
import os
import shutil
from pathlib import Path

import pytest

from harness.binaries import REPOSITORY, clean_environment, run, system
from harness.regions import World, wait_until_identical
from harness.wait import eventually

pytestmark = pytest.mark.part("regions")

TABLE = "rides"


def test_replica_block(tmp_path):
    packages = Path(system(REPOSITORY / "scripts/setup", "terraform", seconds=900, env=dict(os.environ)).splitlines()[-1])
    east, west = world = World(tmp_path, nodes=1)
    shutil.copy(Path(__file__).parent / "terraform/main.tf", tmp_path)

    def tofu(*arguments):
        status, out, err = run(packages / "bin/tofu", *arguments, "-no-color", "-input=false", seconds=400, cwd=tmp_path, env=clean_environment())
        assert status == 0, out + err

    def variables(protect):
        return (f"-var=endpoint={east.urls()[0]}", f"-var=replicas={json.dumps([west.name])}", f"-var=protect_replicas={json.dumps(protect)}")

    def protection():
        return [region.describe(TABLE)["DeletionProtectionEnabled"] for region in world]

    tofu("init", f"-plugin-dir={packages / 'plugins'}")
    tofu("apply", "-auto-approve", *variables(True))
    assert east.replicas(TABLE) == {west.name: "ACTIVE"}
    assert protection() == [False, True]
    assert west.client().list_tags_of_resource(ResourceArn=west.describe(TABLE)["TableArn"])["Tags"] == [{"Key": "team", "Value": "rides"}]
    west.client().put_item(TableName=TABLE, Item={"id": {"S": "a"}})
    assert set(wait_until_identical(world, TABLE)) == {"a"}
    # The exit status is 2 if the plan is not empty.
    tofu("plan", "-detailed-exitcode", *variables(True))

    tofu("apply", "-auto-approve", *variables(False))
    assert protection() == [False, False]
    tofu("destroy", "-auto-approve", *variables(False))
    eventually("both tables are deleted", lambda: not any(region.client().list_tables()["TableNames"] for region in world))
