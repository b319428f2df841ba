"""The nodes' logs say what the cluster did and why. See docs/reference/log-events.md."""

import json

from harness.client import create_table
from harness.metrics import scrape
from harness.wait import eventually
from test_splits import split

TABLE = "trips"


def read_lines(rides):
    """Returns the log lines of all nodes. Each must be JSON, and gets its node as `logged_by`."""
    lines = []
    for name in rides.names:
        for path in sorted(rides.node_dir(name).glob("log*")):
            # The last part is empty, or a line that is still being written.
            *complete, _ = path.read_text().split("\n")
            lines += [{**json.loads(line), "logged_by": name} for line in complete]
    return lines


def find(rides, event, **fields):
    wanted = {"event": event, **fields}
    return [line for line in read_lines(rides) if wanted.items() <= line.items()]


def wait_for(rides, event, **fields):
    """Waits for an event with these fields, and returns the first one."""

    def description():
        return f"{event} {fields} in {[line for line in read_lines(rides) if 'event' in line]}"

    return eventually(description, lambda: find(rides, event, **fields), 60, every=0.2)[0]


def test_logs_explain_elections_splits_and_restarts(cluster):
    rides = cluster()
    rides.write("spec:\n  nodes: 3\n  drainSeconds: 0\n")
    rides.start()
    create_table(rides.client(), TABLE)
    wait_for(rides, "table_created", table=TABLE)
    wait_for(rides, "leader_elected", table=TABLE, reason="first_election")

    parent, child = split(rides, TABLE, {"id": {"S": "m"}})
    wait_for(rides, "partition_split", table=TABLE, partition=parent, new_partition=child, reason="requested")
    wait_for(rides, "leader_elected", table=TABLE, partition=child, reason="split")

    # Without an operator, the killed node stays down. Leaders may move until it is killed.
    rides.kill_operator()
    victim = max(find(rides, "leader_elected", partition=parent), key=lambda line: line["term"])["node"]
    rides.kill_node(victim)
    election = wait_for(rides, "leader_elected", reason="leader_unreachable", previous_node=victim)
    assert election["node"] == election["logged_by"] != victim
    series = 'ringkv_events_total{event="leader_elected",reason="leader_unreachable"}'
    metrics = scrape(rides, election["node"])
    assert f"{series} " in metrics and f"{series} 0\n" not in metrics
    wait_for(rides, "node_down", node=victim, reason="unreachable")

    rides.start()
    wait_for(rides, "node_up", node=victim, reason="restart")

    # After a crash, every node replays its log. The new table's event follows the replay.
    rides.kill_all()
    rides.start()
    create_table(rides.client(), "riders")
    wait_for(rides, "table_created", table="riders")
    wait_for(rides, "leader_elected", table=TABLE, partition=parent, reason="restart")
    assert len(find(rides, "table_created", table=TABLE)) == 1
    assert len(find(rides, "partition_split", partition=parent)) == 1
    terms = [(line["partition"], line["term"]) for line in find(rides, "leader_elected")]
    assert len(terms) == len(set(terms))

    lines = read_lines(rides)
    assert any(line["message"].startswith("listening on http://") for line in lines)
    for line in lines:
        assert {"timestamp", "level", "message", "target"} <= line.keys(), line
        assert "log.file" not in line and "/registry/src/" not in json.dumps(line), line
