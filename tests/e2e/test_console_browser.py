"""The pages of the web console in Chromium, against real clusters.

With RINGKV_SCREENSHOTS=DIR, the tests write a screenshot of each page to that directory.
`make test-full PART=console` sets it to docs/images.
"""

import json
import os
import re
import signal
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from harness import backups
from harness.binaries import REPOSITORY, binary, system
from harness.client import RawClient, create_table
from harness.console import ACCOUNT, Console, browser
from harness.disk import Disk
from harness.process import Process
from harness.regions import World, add_replica, wait_until_identical
from harness.wait import eventually
from playwright.sync_api import expect

pytestmark = pytest.mark.part("console")

TABLE = "things"
MARKUP = "<img src=//example.com/x onerror=alert(1)><script>alert(2)</script>"
EVERY_TYPE = {
    "id": {"S": MARKUP},
    MARKUP: {"S": MARKUP},
    "__proto__": {"M": {"constructor": {"N": "1"}}},
    "lines": {"S": "one\r\ntwo\u0000"},
    "empty": {"S": ""},
    "number": {"N": "12345678901234567890.123456789012345678"},
    "binary": {"B": "AP8="},
    "flag": {"BOOL": True},
    "nothing": {"NULL": True},
    "list": {"L": [{"N": "9007199254740993"}, {"SS": ["a"]}, {"M": {}}]},
    "strings": {"SS": ["a", "b"]},
    "numbers": {"NS": ["1", "9007199254740993"]},
    "binaries": {"BS": ["AA==", "/w=="]},
}


def screenshot(page, name):
    if folder := os.environ.get("RINGKV_SCREENSHOTS"):
        expect(page.locator(".loading")).to_have_count(0)
        page.mouse.move(0, 0)
        page.screenshot(path=Path(folder) / f"console-{name}.png")


def button(page, name):
    return page.get_by_role("button", name=name, exact=True)


def field(page, label):
    return page.get_by_label(label, exact=True)


def error_of(page, label):
    """Returns the message that a screen reader announces with a field."""
    return page.locator(f"[id='{field(page, label).get_attribute('aria-describedby')}']")


@pytest.fixture
def node(dev):
    node = dev("--console", "127.0.0.1:0", "--shared-db")
    node.console, node.raw = Console(node.process), RawClient(node.url)
    return node


def stored(node, key):
    return node.raw.call("GetItem", TableName=TABLE, Key=key, ConsistentRead=True).get("Item")


def test_the_editor_keeps_every_type_and_the_changes_of_others(node):
    create_table(node.client(), TABLE)
    node.raw.call("PutItem", TableName=TABLE, Item=EVERY_TYPE)
    key = {"id": EVERY_TYPE["id"]}

    def set_elsewhere(name, value):
        node.raw.call("UpdateItem", TableName=TABLE, Key=key, AttributeUpdates={name: {"Value": value}})

    with browser(node.console) as page:
        page.get_by_role("link", name="Tables", exact=True).click()
        page.get_by_role("link", name=TABLE).click()
        page.get_by_role("link", name=MARKUP).click()
        expect(field(page, f"Value of {MARKUP}")).to_have_value(MARKUP)
        set_elsewhere("flag", {"BOOL": False})
        field(page, "Value of number").fill("twelve")
        field(page, "Value of strings").fill('["a", "a"]')
        button(page, "Save").click()
        expect(error_of(page, "Value of number")).to_contain_text("cannot be converted to a numeric value")
        expect(error_of(page, "Value of strings")).to_contain_text("duplicates")
        expect(field(page, "Value of number")).to_have_value("twelve")

        field(page, "Value of number").fill("99999999999999999999999999999999999999")
        field(page, "Value of strings").fill('["a", "c"]')
        field(page, "Value of __proto__").fill('{"n": {"N": 9007199254740993}}')
        button(page, "Save").click()
        expect(error_of(page, "Value of __proto__")).to_contain_text("Write numbers as strings")
        field(page, "Value of __proto__").fill('{"n": {"S": "\\":"}, "n": {"N": "1"}}')
        button(page, "Save").click()
        expect(error_of(page, "Value of __proto__")).to_contain_text("occurs twice")
        field(page, "Value of __proto__").fill('{"n": {"N": "9007199254740993"}}')
        field(page, "Value of lines").fill(field(page, "Value of lines").input_value().replace("two", "three"))
        button(page, "Remove empty").click()
        button(page, "DynamoDB JSON").click()
        button(page, "Form").click()
        field(page, "Value of number").press("Control+Enter")
        expect(page.get_by_text("The item was saved.")).to_be_visible()
        expected = {name: value for name, value in EVERY_TYPE.items() if name != "empty"} | {
            "flag": {"BOOL": False},
            "number": {"N": "9" * 38},
            "strings": {"SS": ["a", "c"]},
            "lines": {"S": "one\r\nthree\u0000"},
            "__proto__": {"M": {"n": {"N": "9007199254740993"}}},
        }
        assert stored(node, key) == expected

        set_elsewhere("number", {"N": "7"})
        field(page, "Value of number").fill("8")
        button(page, "Save").click()
        expect(error_of(page, "Value of number")).to_contain_text("changed this to 7")
        assert stored(node, key) == expected | {"number": {"N": "7"}}
        button(page, "replace those changes with yours").click()
        expect(page.get_by_text("The item was saved.")).to_be_visible()
        assert stored(node, key) == expected | {"number": {"N": "8"}}

        # An edit does not bring a deleted item back.
        node.raw.call("DeleteItem", TableName=TABLE, Key=key)
        button(page, "Add attribute").click()
        expect(field(page, "Attribute name").last).to_be_focused()
        page.keyboard.type("weight")
        field(page, "Value of weight").press("Enter")
        page.get_by_role("link", name="Jobs").click()
        page.go_back()
        expect(field(page, "Value of weight")).to_have_value("")
        button(page, "Save").click()
        expect(page.get_by_text("the item has been deleted")).to_be_visible()
        assert stored(node, key) is None
        page.get_by_role("link", name="Jobs").click()
        page.go_back()
        button(page, "Discard your edits").click()
        expect(page.get_by_text("The item does not exist")).to_be_visible()

        for outcome in "The item was created.", "already exists":
            page.goto(node.console.url("/item", account=ACCOUNT, table=TABLE))
            button(page, "DynamoDB JSON").click()
            field(page, "Item").fill(json.dumps(EVERY_TYPE))
            button(page, "Create").click()
            expect(page.get_by_text(outcome)).to_be_visible()
            assert stored(node, key) == EVERY_TYPE
        page.goto(node.console.url("/item", account=ACCOUNT, table=TABLE, key=json.dumps(key)))
        expect(button(page, "Delete")).to_be_visible()
        set_elsewhere("number", {"N": "7"})
        button(page, "Delete").click()
        expect(page.get_by_role("dialog")).to_contain_text("Someone else has changed the item")
        button(page, "Delete the item").click()
        expect(page.get_by_text("No items")).to_be_visible()
        assert stored(node, key) is None


def test_a_leaderless_table_warns_and_is_not_shown_as_idle(node):
    tags = [{"Key": f"ringkv:{key}", "Value": value} for key, value in {"replication": "leaderless", "n": "1", "r": "1", "w": "1"}.items()]
    node.raw.call("CreateTable", TableName=TABLE, BillingMode="PAY_PER_REQUEST", Tags=tags, **backups.ID_KEY)
    backups.wait_for_table(node.client(), TABLE)
    key = {"id": {"S": "a"}}
    node.raw.call("PutItem", TableName=TABLE, Item=key | {"n": {"N": "1"}})
    with browser(node.console) as page:
        page.goto(node.console.url("/item", account=ACCOUNT, table=TABLE, key=json.dumps(key)))
        expect(page.get_by_text("Saving can overwrite changes")).to_be_visible()
        field(page, "Value of n").fill("2")
        button(page, "Save").click()
        expect(page.get_by_text("The item was saved.")).to_be_visible()
        assert node.raw.call("GetItem", TableName=TABLE, Key=key)["Item"]["n"] == {"N": "2"}
        page.goto(node.console.url("/heat"))
        expect(page.get_by_text(f"so the map leaves out {TABLE}")).to_be_visible()


def test_scans_queries_and_statements_page_through_a_table(node):
    create_table(node.client(), TABLE, sort_key="n")
    backups.put_all(
        node.client(),
        TABLE,
        [{"id": {"S": "a"}, "n": {"N": str(n)}, "odd": {"BOOL": n % 2 == 1}, "m": {"M": {"a.b": {"L": [{"N": str(n)}]}}}} for n in range(10_120)],
    )
    with browser(node.console) as page:
        numbers = page.locator("tbody td:nth-child(2)")
        page.goto(node.console.url("/table", account=ACCOUNT, table=TABLE))
        button(page, "Next").click()
        expect(numbers).to_have_text([str(n) for n in range(50, 100)])
        button(page, "Previous").click()
        expect(numbers.first).to_have_text("0")

        button(page, "Add filter").click()
        field(page, "Filter attribute").fill('m."a.b"[0]')
        expect(field(page, "Filter type")).to_have_value("N")
        field(page, "Filter value").fill("10100")
        button(page, "Run").click()
        expect(page.get_by_text("No match so far")).to_be_visible()
        button(page, "Continue").click()
        expect(numbers).to_have_text(["10100"])

        button(page, "Query").click()
        button(page, "Run").click()
        expect(error_of(page, "id")).to_contain_text("empty string")
        field(page, "id").fill("a")
        field(page, "Operator of n").select_option("between")
        field(page, "n").fill("300")
        field(page, "n, upper bound").fill("100")
        field(page, "Filter attribute").fill("odd")
        field(page, "Filter type").select_option("BOOL")
        button(page, "Run").click()
        expect(error_of(page, "n")).to_contain_text("BETWEEN")
        field(page, "n, upper bound").fill("450")
        button(page, "Descending").click()
        field(page, "n").press("Enter")
        expect(numbers).to_have_text([str(n) for n in range(450, 350, -2)])
        button(page, "Next").click()
        expect(numbers).to_have_text([str(n) for n in range(350, 298, -2)])

        # A new tab has no token, and gets it from this one.
        other = page.context.new_page()
        other.goto(page.url)
        expect(other.locator("tbody tr")).to_have_count(26)
        other.close()

        delete = f"DELETE FROM {TABLE} WHERE id = 'a' AND n = 0"
        page.goto(node.console.url("/partiql", statement=delete))
        expect(field(page, "Statement")).to_have_value(delete)
        assert stored(node, {"id": {"S": "a"}, "n": {"N": "0"}}), "a link must not run a statement"
        button(page, "Run").click()
        button(page, "Run the statement").click()
        expect(page.get_by_text("The statement has run.")).to_be_visible()
        field(page, "Statement").fill(f"SELECT FROM {MARKUP}")
        button(page, "Run").click()
        expect(error_of(page, "Statement")).to_contain_text("Statement wasn't well formed")
        field(page, "Statement").fill(f"SELECT n FROM {TABLE}")
        field(page, "Statement").press("Control+Enter")
        button(page, "Next").click()
        expect(page.locator("tbody td")).to_have_text([str(n) for n in range(51, 101)])


def test_empty_and_broken_views_explain_themselves(node):
    with browser(node.console) as page:
        expect(page.get_by_text("The cluster is healthy")).to_be_visible()
        assert node.console.token not in page.url
        empty = {"h": "No load in this period", "p": "No partitions yet", "r": "no peer regions", "j": "no backups", "t": "No tables yet"}
        for key, text in empty.items():
            page.keyboard.type(f"g{key}")
            expect(page.get_by_text(text)).to_be_visible()
        button(page, "Dark").click()
        page.reload()
        expect(page.locator("body")).to_have_css("background-color", "rgb(13, 16, 23)")
        for path, text in ("/nowhere", "Page not found"), ("/table?table=gone", "does not exist"), ("/runbook?reason=none", "no entry"):
            page.goto(node.console.url(path))
            expect(page.get_by_text(text)).to_be_visible()
        runbook = (REPOSITORY / "docs/runbooks/conditions.md").read_text().split("\n## KvTable\n")[0]
        for reason in re.findall(r"^### (\w+)", runbook, re.M):
            page.goto(node.console.url("/runbook", reason=reason))
            expect(page.get_by_role("heading", level=1)).to_contain_text(reason)
            expect(page.locator("article")).not_to_contain_text(re.compile(r"\*\*|`|\]\("))

        page.evaluate("sessionStorage.clear()")
        page.goto(node.console.url("/tables"))
        field(page, "Link").fill(node.console.link)
        button(page, "Open the console").click()
        expect(page.get_by_text("No tables yet")).to_be_visible()
        node.stop()
        expect(page.get_by_role("alert")).to_contain_text("The data below was loaded")


def test_the_demo_shows_a_split_and_a_rebalance_within_two_minutes(tmp_path, root, log_result):
    # With its own file system, the screenshots do not show how full this machine is.
    disk = Disk(tmp_path / "disk", tmp_path / "disk.img", 8192)
    begin = time.monotonic()
    command = (sys.executable, REPOSITORY / "examples/demo.py", binary("kv-operator"), "--any-ports")
    demo = Process(command, tmp_path / "demo.log", env={"TMPDIR": str(disk.mount_point)})
    try:
        console = Console(demo)
        with browser(console) as page:
            page.goto(console.url("/heat"))
            expect(page.get_by_role("region", name="Splits")).to_contain_text("Paris", timeout=120_000)
            split = time.monotonic() - begin
            expect(page.get_by_role("region", name="Hottest keys")).to_contain_text("Paris · r-00077")
            page.locator("canvas").press("ArrowLeft")
            expect(page.locator(".tooltip")).to_contain_text("per second")
            page.goto(console.url("/"))
            expect(page.locator(".ring .move").first).to_be_attached(timeout=120_000)
            move = time.monotonic() - begin
            log_result(f"a split after {split:.0f} s, and a move after {move:.0f} s")
            assert move < 120
            expect(page.get_by_role("region", name="Requests per second")).to_contain_text(re.compile(r"\d{3}\s*writes"))
            take_tour(page, console, re.search(r"DynamoDB API: (\S+)", demo.output())[1])
    finally:
        status = demo.terminate(60)
        left = list(disk.mount_point.glob("ringkv-demo-*"))
        disk.close()
    assert status == 0 and not left


def take_tour(page, console, url):
    """Opens the other pages of the demo, for their screenshots."""
    page.wait_for_timeout(12_000)
    screenshot(page, "overview")
    page.goto(console.url("/partitions"))
    expect(page.locator(".replica.leader").first).to_be_visible()
    screenshot(page, "partitions")
    place = {"account": ACCOUNT, "table": "rides"}
    page.goto(console.url("/table", **place, mode="query", keys='[{"value":"Paris"}]'))
    expect(page.get_by_role("link", name="Paris")).to_have_count(50)
    screenshot(page, "items")
    page.get_by_role("link", name="Paris").first.click()
    field(page, "Value of fare").fill("18.50")
    screenshot(page, "editor")
    page.goto(console.url("/table", **place, tab="schema"))
    expect(page.get_by_role("region", name="Capacity")).to_contain_text("Write units/s")

    index = {"IndexName": "by-driver", "KeySchema": [{"AttributeName": "driver", "KeyType": "HASH"}], "Projection": {"ProjectionType": "KEYS_ONLY"}}
    types = [{"AttributeName": "driver", "AttributeType": "S"}]
    RawClient(url).call("UpdateTable", TableName="rides", AttributeDefinitions=types, GlobalSecondaryIndexUpdates=[{"Create": index}])
    page.goto(console.url("/jobs"))
    expect(page.get_by_role("region", name="Index builds")).to_contain_text("rides / by-driver")
    screenshot(page, "jobs")
    page.wait_for_timeout(20_000)
    page.emulate_media(color_scheme="dark")
    page.goto(console.url("/heat"))
    screenshot(page, "heat")


def test_jobs_and_the_loss_of_the_quorum(cluster, tmp_path):
    rides = cluster()
    rides.write(f"spec:\n  nodes: 3\n  backup: {json.dumps({'location': {'url': f'file://{tmp_path}/backups'}})}\n")
    (tmp_path / "backups").mkdir()
    rides.start()
    client = rides.client()
    create_table(client, TABLE)
    client.put_item(TableName=TABLE, Item={"id": {"S": MARKUP}})
    backups.restore(client, backups.back_up(client, TABLE, "nightly"), "copy")
    assert rides.run("split", TABLE, "--at", json.dumps({"id": {"S": MARKUP}}))[0] == 0
    assert rides.run("verify", seconds=120)[0] == 0
    reader = Console(Process((binary("kv-operator"), "local", "console", "--dir", rides.dir, "--port", "0"), tmp_path / "console.log"))
    with browser(reader) as page:
        page.get_by_role("link", name="Serving").click()
        expect(page.locator("article")).to_contain_text("every partition has a leader")
        page.goto(reader.url("/jobs"))
        for card, text in ("Backups", "nightly"), ("Restores", f"{TABLE} → copy"), ("Latest scrub", "No differences"):
            expect(page.get_by_role("region", name=card)).to_contain_text(text)
        page.goto(reader.url("/item", account=ACCOUNT, table=TABLE, key=json.dumps({"id": {"S": MARKUP}})))
        expect(page.get_by_text("--allow-writes")).to_be_visible()
        expect(button(page, "Save")).to_have_count(0)

        page.goto(reader.url("/"))
        health = page.get_by_role("region", name="Health")
        rides.send_signal("rides-3", signal.SIGSTOP)
        expect(health).to_contain_text("The cluster is serving, but 1 of 3 nodes is not responding.")
        expect(health.get_by_role("link", name="under-replicated")).to_be_visible()
        rides.kill_operator()
        rides.kill_node("rides-1")
        expect(health).to_contain_text("The cluster has lost its quorum: 2 of 3 nodes are not responding.")
        expect(page.get_by_text(re.compile("metadata on rides-2, last confirmed .* ago"))).to_be_visible()
        expect(page.get_by_text("No operator is running")).to_be_visible()
        expect(health.get_by_role("link", name="unavailable")).to_be_visible(timeout=90_000)
        screenshot(page, "outage")
        health.get_by_role("link", name="unavailable").click()
        expect(page.get_by_text(MARKUP).first).to_be_visible()
        expect(page.locator("tbody tr").first.locator(".replica.down")).to_have_count(2)


def test_regions_show_their_lag_and_conflicts(tmp_path):
    world = World(tmp_path, nodes=1)
    east, west = world
    create_table(east.client(), TABLE)
    add_replica(TABLE, east, west)
    console = Console(west.operator)
    with browser(console) as page:
        page.goto(console.url("/regions"))
        expect(page.get_by_text("No conflicts")).to_be_visible()
        world.cut(east, west)
        for region in east, west:
            for key in "ride-17", "ride-42":
                region.client().put_item(TableName=TABLE, Item={"id": {"S": key}, "driver": {"S": f"from {region.name}"}})
        peer = page.get_by_role("region", name=f"{west.name} → {east.name}")
        expect(peer).to_contain_text(re.compile(r"Replication lag[\d.]+ s"))
        world.heal()
        wait_until_identical(world, TABLE)
        page.get_by_text("Show the item").first.click()
        expect(page.locator("pre").first).to_contain_text(f"from {east.name}")
        expect(peer).to_contain_text("Up")
        screenshot(page, "regions")


def cpu_seconds(pids):
    fields = [Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split() for pid in pids]
    return sum(int(it[11]) + int(it[12]) for it in fields) / os.sysconf("SC_CLK_TCK")


def test_pages_stay_fast_with_5000_partitions(cluster, log_result):
    rides = cluster(env={"RINGKV_MAX_REPLICAS": "8000"}, threads=1)
    rides.start()
    console, names = Console(rides.operator), [f"table-{n:04}" for n in range(1250)]

    def create(name):
        client = RawClient(rides.urls()[0], seconds=60)
        client.call("CreateTable", TableName=name, BillingMode="PAY_PER_REQUEST", **backups.ID_KEY)
        eventually(name, lambda: client.call("DescribeTable", TableName=name)["Table"]["TableStatus"] == "ACTIVE", 300, every=0.5)
        client.close()

    with ThreadPoolExecutor(32) as pool:
        list(pool.map(create, names))
    eventually("5,000 healthy partitions", lambda: console.call("Cluster")["health"] == {"healthy": 5000}, 300, every=2)
    client = RawClient(rides.urls()[0])
    for name in names * 4:
        client.put(name, name, 1)
    pids = [rides.operator.pid, *map(rides.pid, rides.names)]
    with browser(console) as page:
        pages = {"/": ".ring svg", "/heat": "canvas", "/partitions": "tbody tr", "/regions": ".empty", "/jobs": ".empty", "/tables": "tbody tr"}
        for path, selector in pages.items():
            page.goto("about:blank")
            begin = time.monotonic()
            page.goto(console.url(path))
            page.wait_for_selector(selector)
            seconds = time.monotonic() - begin
            log_result(f"{path} appears after {seconds:.2f} s")
            assert seconds < 5

    def cores(calls):
        """Returns the cores that the cluster uses while it gets the calls twice per second."""
        begin, before = time.monotonic(), cpu_seconds(pids)
        for number in range(1, 21):
            for method, body in calls.items():
                console.call(method, **body)
            time.sleep(max(begin + number / 2 - time.monotonic(), 0))
        return (cpu_seconds(pids) - before) / (time.monotonic() - begin)

    # At the pages' own intervals, their cost would be lost in the noise of an idle cluster.
    polls = {"overview": (3, {"Cluster": {}, "Resource": {}, "Nodes": {"steps": 6}}), "heat map": (5, {"Heat": {"periodMs": 900_000}})}
    for name, (interval, calls) in polls.items():
        added = [(cores(calls) - cores({})) / (2 * interval) for _ in range(2)]
        log_result(f"the {name} adds {' and '.join(f'{100 * it:.1f}%' for it in added)} of a core")


def test_third_party_files_are_those_of_the_pinned_packages():
    system(REPOSITORY / "scripts/vendor-console", "--check", seconds=300)
