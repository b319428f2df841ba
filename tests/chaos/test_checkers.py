"""Each checker accepts a correct result and catches a planted error. No cluster is needed."""

import pytest

from harness.client import ApiError

from . import checkers
from .schedule import HOME, KINDS, NODES, schedule
from .workload import REGISTER_UNKNOWN_MAX, WEIGHTS, Registers, accounts, initial_accounts, key, number, outcome_of


def entry(kind, begin=0, outcome="ok", **fields):
    return {"client": 0, "endpoint": "a", "kind": kind, "begin": begin, "end": begin + 1, "outcome": outcome} | fields


def item(name, **numbers):
    return key(name) | {attribute: number(value) for attribute, value in numbers.items()}


def table(*items):
    return {found["id"]["S"]: found for found in items}


# Registers


def write(begin, value, outcome="ok"):
    return entry("write", begin, outcome, key="r", value=value)


def read(begin, found):
    return entry("read", begin, key="r", found=found)


def cas(begin, expected, value, outcome="ok", **found):
    return entry("cas", begin, outcome, key="r", expected=expected, value=value, **found)


#: Each case has a history and the register's final value.
LINEARIZABLE = {
    "a read during a write": ([write(0, 1), write(2, 2), read(2.5, 1)], 2),
    "a failed condition": ([cas(0, 0, 1), cas(2, 0, 2, "rejected", found=1)], 1),
    "an unknown write that is late": ([write(0, 1, "unknown"), write(2, 2), read(4, 2), read(6, 1)], 1),
    "an unknown write that is lost": ([write(0, 1), write(2, 2, "unknown"), cas(2, 7, 3, "unknown")], 1),
    "a read without a response": ([write(0, 1), entry("read", 2, "unknown", key="r")], 1),
}
NOT_LINEARIZABLE = {
    "a stale read": ([write(0, 1), write(2, 2), read(4, 1)], 2),
    "a lost write": ([write(0, 1), write(2, 2)], 1),
    "a lost item": ([write(0, 1)], 0),
    "two winners": ([write(0, 1), cas(2, 1, 2), cas(2, 1, 3)], 3),
    "a true condition that fails": ([write(0, 1), cas(2, 1, 2, "rejected", found=1)], 1),
    "a failed write that is applied": ([write(0, 1, "failed")], 1),
    "an unknown write that is applied twice": ([write(0, 1, "unknown"), read(2, 1), write(4, 2)], 1),
    "an unknown write that ignores its condition": ([write(0, 1), cas(2, 7, 2, "unknown")], 2),
}


@pytest.mark.parametrize("case", [*LINEARIZABLE, *NOT_LINEARIZABLE])
def test_linearizability(case, tmp_path):
    history, last = (LINEARIZABLE | NOT_LINEARIZABLE)[case]
    expected = [] if case in LINEARIZABLE else [f"r is not linearizable: see {tmp_path / 'r.html'}"]
    assert checkers.linearizability(history, table(item("r", v=last)) if last else {}, tmp_path) == expected


def test_a_timeout_of_porcupine_is_a_violation(tmp_path):
    history = [write(0, value, "unknown") for value in range(1, 60)]
    assert checkers.linearizability(history, table(item("r", v=99)), tmp_path, "50ms") == ["r: the check timed out after 50ms"]


def test_a_register_with_many_unknown_outcomes_is_replaced():
    class First:
        def randrange(self, _):
            return 0

    registers = Registers(HOME)
    register = registers.choose(First())
    assert registers.choose(First()) is register
    register.unknown = REGISTER_UNKNOWN_MAX
    assert registers.choose(First()).name != register.name


def test_only_errors_without_an_effect_have_a_known_outcome():
    assert outcome_of(ApiError(400, "ConditionalCheckFailedException", "")) == "rejected"
    assert outcome_of(ApiError(503, "ServiceUnavailableException", "")) == outcome_of(ConnectionRefusedError()) == "failed"
    assert outcome_of(ApiError(500, "InternalServerError", "")) == outcome_of(TimeoutError()) == outcome_of(ConnectionResetError()) == "unknown"


# Transactions


@pytest.mark.parametrize(("balances", "is_valid"), [((90, 110, 100, 100), True), ((90, 100, 100, 100), False), ((-10, 210, 100, 100), False)])
def test_balances(balances, is_valid):
    initial, balances = table(*initial_accounts(HOME)), dict(zip(accounts(HOME, 0), balances, strict=True))
    assert (checkers.transactions([entry("audit", balances=balances)], initial, [HOME]) == []) == is_valid
    final = initial | table(*(item(name, balance=balance) for name, balance in balances.items()))
    assert (checkers.transactions([], final, [HOME]) == []) == is_valid


@pytest.mark.parametrize(("applied", "is_valid"), [(0, False), (1, True), (2, True), (3, False)])
def test_lost_and_repeated_transfers(applied, is_valid):
    history = [entry("transfer", 0, outcome, key="tally") for outcome in ("ok", "unknown", "rejected", "failed")]
    assert (checkers.transactions(history, table(item("tally", transfers=applied)), []) == []) == is_valid


# Copies of the table


def test_equality_of_a_region_a_restore_or_a_cache():
    a, b = item("a", v=1), item("b", v=1)
    assert checkers.equality(table(a, b), table(b, a)) == []
    for wrong in (table(a), table(a, item("b", v=2)), table(a, b, item("c"))):
        assert len(checkers.equality(table(a, b), wrong)) == 1


def test_index():
    current, stale, unindexed = key("a") | {"shelf": {"S": "new"}}, key("a") | {"shelf": {"S": "old"}}, key("b")
    items = table(current, unindexed)
    assert checkers.index(items, [current]) == []
    for wrong in ([], [stale], [stale, current], [current, unindexed]):
        assert checkers.index(items, wrong)


def record(old, new, time=100, **fields):
    images = {name: image for name, image in (("OldImage", old), ("NewImage", new)) if image}
    change = {"Keys": {"id": (old or new)["id"]}, "SequenceNumber": "1", "ApproximateCreationDateTime": time} | images
    return {"eventName": "REMOVE" if not new else "MODIFY" if old else "INSERT", "dynamodb": change} | fields


def replayed(*records):
    replay = checkers.Replay()
    for found in records:
        replay.apply(found)
    return replay


def test_stream():
    versions = [None, *(item("document-1", v=n) for n in range(3))]
    first, second, third = map(record, versions, versions[1:])
    replay = replayed(first, second, third)
    assert (replay.items, replay.gaps) == (table(versions[-1]), [])
    assert replayed(first, second, third, record(versions[-1], None)).items == {}
    for wrong in ((first, third), (first, second, second, third), (second, first, third)):
        assert replayed(*wrong).gaps
    assert checkers.equality(table(versions[-1]), replayed(first, second).items)


# TTL


def test_early_expiries():
    lease, document = item("lease-1", expires=100), item("document-1")
    assert replayed(record(lease, None, 100), record(document, None)).early_expiries == []
    assert replayed(record(lease, None, 99)).early_expiries
    assert replayed(record(document, None, userIdentity={"Type": "Service"})).early_expiries


def test_leases():
    history = [entry("lease", key=name, expires=5) for name in "ab"] + [entry("extend", key="a", expires=100)]
    assert checkers.ttl(history, table(item("a", expires=100)), 50) == []
    assert checkers.ttl(history, {}, 50)
    assert checkers.ttl(history, table(item("a", expires=100), item("b", expires=5)), 50)


# Availability


@pytest.mark.parametrize(
    ("begin", "endpoint", "outcome", "is_valid"),
    [
        (104, "healthy", "unknown", True),
        (106, "healthy", "unknown", False),
        (106, "healthy", "failed", False),
        (106, "healthy", "rejected", True),
        (106, "sick", "unknown", True),
        (111, "healthy", "unknown", True),
    ],
)
def test_progress(begin, endpoint, outcome, is_valid):
    faults = [{"kind": "freeze", "target": "sick", "sick": ["sick"], "begin": 100, "end": 110}]
    assert (checkers.progress([entry("read", begin, outcome, endpoint=endpoint, error="TimeoutError")], faults) == []) == is_valid


def test_responses():
    history = [entry(kind) for kind in WEIGHTS]
    assert checkers.responses([*history, entry("read", 0, "failed", error="400 ThrottlingException")], ["a"]) == []
    assert checkers.responses(history[1:], ["a"])
    assert checkers.responses(history, ["a", "b"])
    assert checkers.responses([*history, entry("read", 0, "failed", error="400 ResourceNotFoundException")], ["a"])


def test_panics(tmp_path):
    (tmp_path / HOME).mkdir()
    (tmp_path / HOME / "log").write_text("started\n")
    assert checkers.panics(tmp_path) == []
    (tmp_path / HOME / "log").write_text("thread 'reactor' panicked at src/lib.rs:1:1\n")
    assert checkers.panics(tmp_path)


# Schedule


def test_the_schedule_depends_only_on_the_seed():
    short = schedule(7, 600)
    assert schedule(7, 3600)[: len(short)] == short != schedule(8, 600)


def test_the_run_of_make_test_full_has_every_kind_of_fault_and_scales_both_ways():
    faults = schedule(1, 270)
    assert {fault.kind for fault in faults} == set(KINDS)
    assert any(before.size > after.size == NODES for before, after in zip(faults, faults[1:]))
