"""The PynamoDB object mapper: tables, queries, updates, versions, batches and transactions."""

import datetime
import os

import pytest
from pynamodb.attributes import (
    BinarySetAttribute,
    BooleanAttribute,
    JSONAttribute,
    ListAttribute,
    MapAttribute,
    NumberAttribute,
    NumberSetAttribute,
    TTLAttribute,
    UnicodeAttribute,
    UnicodeSetAttribute,
    UTCDateTimeAttribute,
    VersionAttribute,
)
from pynamodb.connection import Connection
from pynamodb.constants import ALL_OLD
from pynamodb.exceptions import DeleteError, DoesNotExist, PutError, QueryError, TableDoesNotExist, TransactWriteError, UpdateError
from pynamodb.expressions.operand import Path
from pynamodb.indexes import AllProjection, GlobalSecondaryIndex, IncludeProjection, LocalSecondaryIndex
from pynamodb.models import Model
from pynamodb.transactions import TransactGet, TransactWrite

from harness.dev import Dev
from harness.wait import eventually

REGION = "us-east-1"
N = 60


class ByKind(GlobalSecondaryIndex):
    class Meta:
        projection = AllProjection()
        read_capacity_units = write_capacity_units = 1

    kind = UnicodeAttribute(hash_key=True)
    views = NumberAttribute(range_key=True)


class ByViews(LocalSecondaryIndex):
    class Meta:
        projection = IncludeProjection(["title"])

    forum = UnicodeAttribute(hash_key=True)
    views = NumberAttribute(range_key=True)


class Place(MapAttribute):
    x = NumberAttribute()
    names = UnicodeSetAttribute(null=True)


class Post(Model):
    class Meta:
        table_name = "posts"
        region = REGION
        read_capacity_units = 3
        write_capacity_units = 4
        stream_view_type = "NEW_AND_OLD_IMAGES"

    forum = UnicodeAttribute(hash_key=True)
    thread = UnicodeAttribute(range_key=True)
    kind = UnicodeAttribute(null=True)
    views = NumberAttribute(default=0)
    title = UnicodeAttribute(null=True)
    tags = UnicodeSetAttribute(null=True)
    numbers = NumberSetAttribute(null=True)
    blobs = BinarySetAttribute(null=True, legacy_encoding=False)
    open = BooleanAttribute(null=True)
    when = UTCDateTimeAttribute(null=True)
    place = Place(null=True)
    raw = MapAttribute(null=True)
    parts = ListAttribute(null=True)
    places = ListAttribute(of=Place, null=True)
    data = JSONAttribute(null=True)
    until = TTLAttribute(null=True)
    by_kind = ByKind()
    by_views = ByViews()


class Account(Model):
    class Meta:
        table_name = "accounts"
        region = REGION
        billing_mode = "PAY_PER_REQUEST"

    id = NumberAttribute(hash_key=True)
    name = UnicodeAttribute(null=True)
    version = VersionAttribute()


def post(n, **more):
    values = {
        "kind": ("even", "odd")[n % 2],
        "views": n,
        "title": f"title {n}",
        "tags": {"all", f"t{n}"},
        "numbers": {1, n + 0.5},
        "blobs": {b"a", b"\0\xff"},
        "open": n % 2 == 0,
        "when": datetime.datetime(2024, 1, 1, tzinfo=datetime.timezone.utc),
        "place": Place(x=n, names={"p"}),
        "raw": {"a": {"b": [1, "x", None, True]}},
        "parts": [1, "two", {"k": [3]}],
        "places": [Place(x=n), Place(x=2)],
        "data": {"j": [1]},
        "until": datetime.datetime(2090, 1, 1, tzinfo=datetime.timezone.utc),
    }
    return Post("f", f"t{n:02}", **values | more)


def to_dict(item):
    """Returns an item's values with maps as dictionaries, so that they compare by value."""

    def convert(value):
        return value.as_dict() if isinstance(value, MapAttribute) else [convert(one) for one in value] if isinstance(value, list) else value

    return {name: convert(value) for name, value in item.attribute_values.items()}


def threads(found):
    return [one.thread for one in found]


def numbered(*numbers):
    return [f"t{n:02}" for n in numbers]


@pytest.fixture(scope="module", autouse=True)
def connection(tmp_path_factory):
    """Creates both tables, and sixty posts in one forum."""
    node = Dev(tmp_path_factory.mktemp("pynamodb"))
    before = dict(os.environ)
    os.environ.update(AWS_ACCESS_KEY_ID="any", AWS_SECRET_ACCESS_KEY="any")
    for model in (Post, Account):
        # A model caches its first connection, and this fixture may run twice in a process.
        model.Meta.host, model._connection = node.url, None
        model.create_table(wait=True)
    with Post.batch_write() as batch:
        for n in range(N):
            batch.save(post(n))
    yield Connection(host=node.url, region=REGION)
    os.environ.clear()
    os.environ.update(before)
    node.kill()


def test_table_matches_model():
    assert Post.exists()
    table = Post.describe_table()
    assert table["ProvisionedThroughput"]["WriteCapacityUnits"] == 4 and table["StreamSpecification"]["StreamViewType"] == "NEW_AND_OLD_IMAGES"
    assert table["LocalSecondaryIndexes"][0]["Projection"] == {"ProjectionType": "INCLUDE", "NonKeyAttributes": ["title"]}

    class Temporary(Model):
        class Meta:
            table_name = "passing"
            region = REGION
            host = Post.Meta.host
            billing_mode = "PAY_PER_REQUEST"

        id = UnicodeAttribute(hash_key=True)

    Temporary.create_table(wait=True)
    Temporary.delete_table(wait=True)
    assert not Temporary.exists()
    with pytest.raises(TableDoesNotExist):
        Temporary.describe_table()


def test_items_round_trip():
    item = post(1)
    item.forum = "types"
    item.save()
    assert to_dict(Post.get("types", item.thread, consistent_read=True)) == to_dict(item)
    part = Post.get("types", item.thread, attributes_to_get=["title", "place.x", "places[1].x"])
    assert (part.title, part.place.x, part.places[0].x, part.data) == ("title 1", 1, 2, None)
    with pytest.raises(PutError, match="The conditional request failed"):
        item.save(Post.forum.does_not_exist())
    item.save((Post.title == "title 1") & Post.tags.contains("all") & (Post.place.x.between(0, 1)))
    item.delete()
    with pytest.raises(DoesNotExist):
        item.refresh()


@pytest.mark.parametrize(
    ("condition", "expected"),
    [
        (Post.thread == "t03", [3]),
        (Post.thread < "t03", [0, 1, 2]),
        (Post.thread >= "t57", [57, 58, 59]),
        (Post.thread.between("t10", "t12"), [10, 11, 12]),
        (Post.thread.startswith("t5"), range(50, 60)),
    ],
    ids=str,
)
def test_key_conditions_in_both_directions(condition, expected):
    expected = numbered(*expected)
    assert threads(Post.query("f", condition, consistent_read=True)) == expected
    assert threads(Post.query("f", condition, scan_index_forward=False)) == expected[::-1]
    assert Post.count("f", condition) == len(expected)


@pytest.mark.parametrize(
    ("condition", "expected"),
    [
        (Post.title.is_in("title 3", "title 5"), [3, 5]),
        (Post.tags.contains("t7"), [7]),
        (Post.title.contains("le 5") & (Post.open == True), [50, 52, 54, 56, 58]),
        (Post.places[0].x < 2, [0, 1]),
        ((Post.views > 57) & ~(Post.views == 58) | (Post.place.x == 0), [0, 59]),
        ((Post.raw["a"]["b"][0] == 1) & Post.title.startswith("title 4") & (Post.views < 41), [4, 40]),
        (Path("missing").exists() | (Post.data.does_not_exist()), []),
    ],
    ids=str,
)
def test_query_and_scan_filters(condition, expected):
    expected = numbered(*expected)
    assert threads(Post.query("f", filter_condition=condition)) == expected
    assert sorted(threads(Post.scan((Post.forum == "f") & condition))) == expected


def test_table_and_index_pagination():
    def pages(query):
        found, last = [], None
        while True:
            page = query(last)
            found.append(threads(page))
            last = page.last_evaluated_key
            if last is None:
                return found

    everything = numbered(*range(N))
    keyed = pages(lambda last: Post.query("f", limit=25, page_size=10, last_evaluated_key=last))
    assert [len(page) for page in keyed] == [25, 25, 10] and sum(keyed, []) == everything
    viewed = pages(lambda last: Post.by_views.query("f", Post.views > 9, limit=20, last_evaluated_key=last, consistent_read=True))
    assert sum(viewed, []) == everything[10:]
    eventually("the global index has all items", lambda: Post.by_kind.count("odd", Post.views >= 0) == N // 2)
    assert sum(pages(lambda last: Post.by_kind.query("odd", limit=7, last_evaluated_key=last)), []) == everything[1::2]
    assert sum(len(list(Post.scan(Post.forum == "f", segment=n, total_segments=3))) for n in range(3)) == N
    assert len(list(Post.query("f", rate_limit=1000))) == N
    with pytest.raises(QueryError, match="Consistent reads are not supported on global secondary indexes"):
        list(Post.by_kind.query("odd", consistent_read=True))


def test_pages_end_at_1_mib():
    with Post.batch_write() as batch:
        for n in range(30):
            batch.save(Post("big", f"{n:02}", title="x" * 60_000))
    sizes = [len(page["Items"]) for page in Post.query("big").page_iter]
    assert len(sizes) == 2 and sum(sizes) == 30 and Post.count("big") == 30


def test_updates_of_paths_lists_and_sets():
    item = post(99)
    item.save()
    item.update(
        [
            Post.views.set(Post.views + 1),
            Post.title.set(Post.title | "unused"),
            Post.parts.set(Post.parts.append(["end"])),
            Post.place.x.set(7),
            Post.raw["a"]["new"].set("n"),
            Post.places[1].remove(),
            Post.tags.add({"more"}),
            Post.blobs.delete({b"a"}),
            Post.open.remove(),
        ],
        condition=Post.place.x == 99,
    )
    assert (item.views, item.title, item.parts[-1], item.place.x, item.raw["a"]["new"]) == (100, "title 99", "end", 7, "n")
    assert (len(item.places), item.tags, item.blobs, item.open) == (1, {"all", "t99", "more"}, {b"\0\xff"}, None)
    for actions, message in (
        ([Path("title").add(1)], "incorrect data type"),
        ([Path("nothing.here").set(1)], "document path provided in the update expression is invalid"),
        ([Post.place.x.set(1), Post.place.set(Place(x=1))], "Two document paths overlap"),
    ):
        with pytest.raises(UpdateError, match=message):
            item.update(actions)
    with pytest.raises(DeleteError, match="The conditional request failed"):
        item.delete(Post.views == 0)
    item.delete()


def test_version_attribute_rejects_stale_writes():
    account = Account(1, name="a")
    account.save()
    late = Account.get(1)
    account.save()
    assert account.version == 2
    for write in (late.save, late.delete, lambda: late.update([Account.name.set("late")])):
        with pytest.raises((PutError, DeleteError, UpdateError), match="The conditional request failed"):
            write()
    account.update([Account.name.set("b")])
    assert (Account.get(1).version, Account.get(1).name) == (3, "b")


def test_batch_get_spans_several_requests():
    keys = [("f", thread) for thread in numbered(*range(99))]
    assert sorted(threads(Post.batch_get(keys + [("g", f"{n}") for n in range(30)], consistent_read=True))) == numbered(*range(N))


def test_transactions_are_atomic_and_report_reasons(connection):
    def write(token=None):
        with TransactWrite(connection=connection, client_request_token=token) as transaction:
            transaction.save(Account(10), return_values=ALL_OLD)
            transaction.update(Account(11), actions=[Account.name.set("new")])
            transaction.condition_check(Post, "f", "t01", condition=Post.views == 1)

    write("once")
    write("once")
    assert Account.get(11).version == 1
    with pytest.raises(TransactWriteError) as caught:
        write()
    # PynamoDB sends condition checks first.
    checked, saved, updated = caught.value.cancellation_reasons
    assert caught.value.cause_response_code == "TransactionCanceledException" and checked is None
    assert (saved.code, saved.raw_item) == ("ConditionalCheckFailed", {"id": {"N": "10"}, "version": {"N": "1"}})
    assert (updated.code, updated.message) == ("ConditionalCheckFailed", "The conditional request failed")
    with pytest.raises(TransactWriteError) as caught, TransactWrite(connection=connection) as transaction:
        transaction.delete(Account(10), add_version_condition=False)
        transaction.condition_check(Account, 10, condition=Account.id.exists())
    assert caught.value.cause_response_code == "ValidationException"
    with TransactGet(connection=connection) as transaction:
        existing, missing = transaction.get(Account, 10), transaction.get(Account, 12)
    assert existing.get().version == 1
    with pytest.raises(Account.DoesNotExist):
        missing.get()
