"""Global tables together with backups and capacity limits."""

import pytest

from harness import backups
from harness.backups import ID_KEY, error_of, in_order, scan
from harness.client import create_table
from harness.regions import World, add_replica, wait_until_identical
from harness.wait import eventually

pytestmark = pytest.mark.part("regions")


@pytest.fixture(scope="module")
def world(tmp_path_factory):
    """Two regions with backup locations and enforced limits. Each test has its own table."""
    paired = World(tmp_path_factory.mktemp("regions"), nodes=1)
    for region in paired:
        location = {"url": f"file://{tmp_path_factory.mktemp('backups')}"}
        region.configure(backup={"location": location, "interval": "1s"}, capacity={"enforce": "All"})
    for region in paired:
        region.wait_for_condition("BackupReady", "True")
    yield paired
    for resource in (*paired, *paired.links.values()):
        resource.close()


def item(name, value="first"):
    return {"id": {"S": name}, "value": {"S": value}}


def test_a_replica_is_restored_as_a_regional_table_without_its_deleted_items(world):
    east, west = world
    near, far = east.client(), west.client()
    create_table(near, "shared")
    add_replica("shared", east, west)
    backups.protect(far, "shared")
    first = in_order(item(name) for name in "abc")
    backups.put_all(near, "shared", first)
    wait_until_identical(world, "shared")
    before = backups.mark()

    near.delete_item(TableName="shared", Key={"id": {"S": "a"}})
    put = {"Put": {"TableName": "shared", "Item": item("b", "second")}}
    far.transact_write_items(TransactItems=[put, {"Delete": {"TableName": "shared", "Key": {"id": {"S": "c"}}}}])
    second = [item("b", "second")]
    assert list(wait_until_identical(world, "shared").values()) == second
    after = backups.mark()

    assert backups.restore(far, backups.back_up(far, "shared"), "from-backup") == second
    backups.wait_until_restorable(far, "shared", after)
    for name, time, expected in ("before", before, first), ("after", after, second):
        far.restore_table_to_point_in_time(SourceTableName="shared", TargetTableName=name, RestoreDateTime=time)
        assert "Replicas" not in backups.wait_for_table(far, name)
        assert scan(far, name) == expected

    add_replica("before", west, east)
    assert scan(near, "before") == first
    near.delete_item(TableName="before", Key={"id": {"S": "a"}})
    assert sorted(wait_until_identical(world, "before")) == ["b", "c"]


def test_a_deleted_replica_leaves_a_backup(world):
    east, west = world
    far = west.client()
    create_table(east.client(), "deleted")
    add_replica("deleted", east, west)
    backups.protect(far, "deleted")
    far.put_item(TableName="deleted", Item=item("a"))
    backups.delete_protected(far, "deleted")

    def listed():
        return far.list_backups(TableName="deleted", BackupType="SYSTEM")["BackupSummaries"]

    eventually("the backup of the deleted table", listed, backups.SECONDS, every=0.3)
    assert backups.restore(far, listed()[0]["BackupArn"], "undeleted") == [item("a")]


def test_replication_and_restores_ignore_the_limits_that_their_tables_inherit(world):
    east, west = world
    near, far = east.client(), west.client()
    limits = {"MaxReadRequestUnits": 100_000, "MaxWriteRequestUnits": 1}
    near.create_table(TableName="limited", BillingMode="PAY_PER_REQUEST", OnDemandThroughput=limits, **ID_KEY)
    backups.wait_for_table(near, "limited")
    add_replica("limited", east, west)
    assert west.describe("limited")["OnDemandThroughput"] == limits

    near.update_table(TableName="limited", OnDemandThroughput={"MaxWriteRequestUnits": 100_000})
    # The other region would need an hour for these items, and its burst is 300 units.
    items = in_order(item(str(number), "x" * 100_000) for number in range(40))
    backups.put_all(east.client(retries=10), "limited", items)
    assert len(wait_until_identical(world, "limited")) == len(items)
    assert backups.restore(far, backups.back_up(far, "limited"), "limited-copy") == items

    for table in "limited", "limited-copy":
        assert west.describe(table)["OnDemandThroughput"] == limits
        # The burst is unused, and only the third write overdraws it.
        for number in range(3):
            far.put_item(TableName=table, Item=item(f"own-{number}", "x" * 140_000))
        assert error_of(far.put_item, TableName=table, Item=item("last"))[0] == "ThrottlingException"
