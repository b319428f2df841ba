"""The check of `make steady` accepts warm-up, cycles and retention, and finds leaks."""

import pytest

from .growth import MIB, violations


@pytest.mark.parametrize(
    "resource, value, is_leak",
    [
        ("memory", lambda minute: min(minute, 40) * 5 * MIB, False),
        ("memory", lambda minute: (100 + minute / 2) * MIB, True),
        ("files", lambda minute: 50 + minute, True),
        ("log", lambda minute: minute % 20 * 16 * MIB, False),
        ("log", lambda minute: minute * MIB, True),
        ("engine", lambda minute: minute * MIB, False),
        ("engine", lambda minute: minute * 2 * MIB, True),
    ],
)
def test_only_unexplained_growth_is_a_violation(resource, value, is_leak):
    samples = [{"retained": minute * MIB, "processes": {"node": {resource: value(minute)}}} for minute in range(120)]
    assert bool(list(violations(samples))) == is_leak
