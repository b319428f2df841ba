"""Tests the consistency models on valid histories and on histories with known violations."""

from harness.models import Chain, Counter, Plain, Register


def test_register_detects_lost_stale_and_unwritten_values():
    key = Register("key")
    for value in (1, 2, 3):
        assert key.begin(value) == value
    key.acked(1)
    key.acked(2)
    floor = key.begin_read(2)
    assert key.check_read(2, floor) is None
    assert key.check_read(3, floor) is None, "the outcome of 3 is unknown, so it may be visible"
    assert "acknowledged before" in key.check_read(1, floor) and "acknowledged before" in key.check_read(None, floor)
    assert "no client wrote" in key.check_read(4, floor)
    key.rejected(3)
    assert "was refused" in key.check_read(3, floor)
    assert "by its condition" in key.condition_failed(3)


def test_read_may_miss_a_concurrent_write():
    key = Register("key")
    key.begin(0)
    floor = key.begin_read(1)
    key.acked(1)
    assert key.check_read(None, floor) is None


def test_counter_detects_lost_and_duplicate_additions():
    counter = Counter("counter")
    assert counter.acked(counter.begin(0), 1) is None
    one, two = counter.begin(1), counter.begin(1)
    assert counter.acked(one, 3) is None, "the other addition came first"
    assert "both answered 3" in counter.acked(two, 3)
    assert counter.check_read(3, counter.begin_read(2)) is None
    assert "it was 3 before" in counter.check_read(2, counter.begin_read(2))
    assert "ever begun" in counter.check_read(4, counter.begin_read(2))

    doubled = Counter("doubled")
    assert "took effect twice" in doubled.acked(doubled.begin(0), 2)
    lost = Counter("lost")
    assert lost.acked(lost.begin(0), 1) is None
    assert "but the sum was 1 before" in lost.acked(lost.begin(1), 0)


def test_addition_with_unknown_outcome_may_apply_later():
    counter = Counter("counter")
    counter.begin(0)
    floor = counter.begin_read(1)
    assert counter.check_read(0, floor) is None and counter.check_read(1, floor) is None
    assert "it was 1 before" in counter.check_read(0, counter.begin_read(2)), "a sum that was read cannot decrease"


def test_rejected_addition_must_not_be_visible():
    counter = Counter("counter")
    counter.begin(0)
    counter.rejected()
    assert "ever begun" in counter.check_read(1, counter.begin_read(1))


def test_chain_detects_lost_updates_and_stale_reads():
    chain = Chain("chain")
    a, b = chain.begin(0), chain.begin(0)
    assert chain.acked(0, a) is None
    assert "both replaced 0" in chain.acked(0, b)

    chain = Chain("chain")
    a = chain.begin(0)
    assert chain.acked(0, a) is None
    b = chain.begin(a)
    assert chain.check_read(b, chain.begin_read(1)) is None, "the outcome of b is unknown, so it may be visible"
    assert "was there before" in chain.check_read(a, chain.begin_read(2)), "b was read, so a is stale"
    assert "was there before" in chain.check_read(None, chain.begin_read(2))
    assert "no client wrote" in chain.check_read(9, chain.begin_read(2))


def test_condition_may_fail_only_after_a_competing_write():
    chain = Chain("chain")
    a, b = chain.begin(0), chain.begin(0)
    assert chain.condition_failed(0, a) is None, "b may have replaced the value"
    assert "was refused" in chain.check_read(a, 0)
    assert "no client tried to" in chain.condition_failed(0, b)


def test_plain_key_detects_stale_reads():
    key = Plain("key")
    one = key.begin(0)
    key.acked(one, 0, 1)
    two = key.begin(2)
    assert key.check_read(one, key.begin_read(3)) is None and key.check_read(two, key.begin_read(3)) is None
    key.acked(two, 2, 4)
    assert "later write was acknowledged" in key.check_read(one, key.begin_read(5))
    assert "read no item" in key.check_read(None, key.begin_read(5))
    assert key.check_read(two, key.begin_read(5)) is None
    assert "no client wrote" in key.check_read(7, key.begin_read(5))

    # Concurrent writes may apply in either order. A write with an unknown outcome may apply at any
    # later time.
    three, four = key.begin(6), key.begin(6)
    key.acked(three, 6, 7)
    assert key.check_read(three, key.begin_read(8)) is None and key.check_read(four, key.begin_read(8)) is None


def test_pending_delete_may_or_may_not_be_visible():
    key = Plain("key")
    one = key.begin(0)
    key.acked(one, 0, 1)
    delete = key.begin(2, delete=True)
    assert key.check_read(None, key.begin_read(3)) is None and key.check_read(one, key.begin_read(3)) is None
    key.acked(delete, 2, 4)
    assert key.check_read(None, key.begin_read(5)) is None
    assert "later write was acknowledged" in key.check_read(one, key.begin_read(5))
    two = key.begin(6)
    key.acked(two, 6, 7)
    assert "read no item" in key.check_read(None, key.begin_read(8))
