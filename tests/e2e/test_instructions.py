"""GetItem and PutItem take as many instructions as `instructions.json` records.

Unlike a time, the count barely depends on the machine's load. After an intended change, or a new
version of Rust, run the test with RINGKV_RECORD=1 and commit the file.
"""

import base64
import json
import os
import platform
import random
import time
from collections import Counter
from functools import partial
from pathlib import Path
from types import SimpleNamespace

import pytest

from harness import identity
from harness.access import DENIED, outcome
from harness.binaries import REPOSITORY, system
from harness.callgrind import Callgrind
from harness.client import create_table

pytestmark = pytest.mark.part("speed")

RECORDED = Path(__file__).with_name("instructions.json")
TABLE = "counted"
KEYS = 200
ROUNDS = 7
#: A count may differ from the recorded one by this fraction. A lower count fails too, because a
#: record that is too high would hide the next regression.
TOLERANCE = 0.1
#: A session and a policy may add this fraction to the count of a GetItem with a plain key.
SESSION_OVERHEAD = 0.1
#: Valgrind hides the processor's SHA extensions. Without them, hashing would be most of the count.
EXCLUDED = "sha2::"


def item(key):
    value = base64.b64encode(random.Random(key).randbytes(750)).decode()
    return {"id": {"S": f"key-{key:08}"}, "v": {"S": value}}


def put(client, key):
    client.put_item(TableName=TABLE, Item=item(key))


def get(client, key):
    found = client.get_item(TableName=TABLE, Key={"id": item(key)["id"]}, ConsistentRead=True)
    assert found["Item"] == item(key)


def per_request(callgrind, pid, request):
    """Returns the instructions per call of `request`, by function.

    The node's timers add instructions in proportion to a round's duration, which depends on the
    machine, so those of an equally long idle period are subtracted. The median round leaves out
    rare background work. An uncounted round fills the caches first.
    """
    rounds = []
    for _ in range(1 + ROUNDS):
        started = time.monotonic()
        for key in range(KEYS):
            request(key)
        seconds = time.monotonic() - started
        costs = callgrind.take(pid)
        time.sleep(seconds)
        costs.subtract(callgrind.take(pid))
        rounds.append(Counter({name: round(n / KEYS) for name, n in costs.items() if EXCLUDED not in name}))
    return sorted(rounds[1:], key=Counter.total)[ROUNDS // 2]


def test_instructions_per_request(tmp_path, dev, log_result):
    system(REPOSITORY / "scripts/setup", "valgrind", seconds=600)
    callgrind = Callgrind(tmp_path)
    keys = ("--access-key", "counted", "--secret-key", "secret")
    node = dev(*keys, "--request-timeout", "100", prefix=callgrind.prefix)
    client = node.client(access_key="counted", secret_key="secret", seconds=100)
    create_table(client, TABLE)

    requests = {"PutItem": partial(put, client), "GetItem": partial(get, client)}
    costs = {name: per_request(callgrind, node.process.pid, r) for name, r in requests.items()}
    counts = {name: cost.total() for name, cost in costs.items()}
    log_result(f"instructions per request: {counts}")

    recorded, machine = json.loads(RECORDED.read_text()), platform.machine()
    if os.environ.get("RINGKV_RECORD"):
        recorded[machine] = counts
        RECORDED.write_text(json.dumps(recorded, indent=2, sort_keys=True) + "\n")
    advice = "run `RINGKV_RECORD=1 scripts/e2e --part=speed` and commit instructions.json"
    assert machine in recorded, f"no counts are recorded for {machine}: {advice}"
    for name, count in counts.items():
        largest = "\n".join(f"{n:>8} {function}" for function, n in costs[name].most_common(25))
        assert count == pytest.approx(recorded[machine][name], rel=TOLERANCE), (
            f"{name} takes {count} instructions. If that is intended, {advice}. The largest functions are:\n{largest}"
        )


def test_a_session_with_a_policy_adds_few_instructions(tmp_path, dev, log_result):
    system(REPOSITORY / "scripts/setup", "valgrind", seconds=600)
    jwt = identity.token(SimpleNamespace(dir=tmp_path), "tenant", aud=["counted"])
    issuer = json.loads((tmp_path / "token-issuer.json").read_text()) | {"audience": "counted"}

    def user(name, **fields):
        return {"name": name, "account": identity.ACCOUNT, "role": "Admin", "keys": [{"id": name, "secret": f"secret-of-{name}"}]} | fields

    sessions = {"subjects": [f"system:serviceaccount:{identity.NAMESPACE}:tenant"], "secondsMax": 3600}
    policy = identity.policy(identity.only("key-*") | {"Resource": f"arn:aws:dynamodb:*:*:table/{TABLE}"})
    config = tmp_path / "access.json"
    config.write_text(json.dumps({"users": [user("plain"), user("tenant", sessions=sessions, policy=policy)], "tokenIssuer": issuer}))
    callgrind = Callgrind(tmp_path)
    node = dev("--access-config", config, "--request-timeout", "100", prefix=callgrind.prefix)
    plain = node.client(access_key="plain", secret_key="secret-of-plain", seconds=100)
    tenant = identity.client("dynamodb", node.url, identity.sign_in(node.url, "tenant", jwt), seconds=100)
    create_table(plain, TABLE)
    for key in range(KEYS):
        put(plain, key)
    assert outcome(tenant.get_item, TableName=TABLE, Key={"id": {"S": "other"}}) == DENIED

    with_key, with_session = (per_request(callgrind, node.process.pid, partial(get, client)) for client in (plain, tenant))
    overhead = with_session.total() / with_key.total() - 1
    summary = f"GetItem takes {with_key.total()} instructions with a key, and {with_session.total()} with a session and a policy ({overhead:+.1%})"
    log_result(summary)
    largest = "\n".join(f"{n:>8} {function}" for function, n in (with_session - with_key).most_common(25))
    assert overhead <= SESSION_OVERHEAD, f"{summary}. The largest increases are:\n{largest}"
