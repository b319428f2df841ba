"""Polling for a condition with a deadline. Tests use this instead of sleeping."""

import threading
import time

DEFAULT_SECONDS = 60.0
_NEVER = threading.Event()


def eventually(description, check, seconds=DEFAULT_SECONDS, every=0.05):
    """Calls `check` until it returns a true value, and returns that value.

    Fails after `seconds`. `description` names the awaited condition in the failure message. It is a
    string, or a function that returns one.
    """
    deadline = time.monotonic() + seconds
    while True:
        result = check()
        if result:
            return result
        if time.monotonic() >= deadline:
            raise AssertionError(f"timed out after {seconds:.0f} s waiting for: {description() if callable(description) else description}")
        _NEVER.wait(every)
