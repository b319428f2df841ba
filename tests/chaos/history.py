"""The record of a run: one line of JSON for each request, in a file that checkers read again.

Every entry has these fields. Times are seconds since the history was created.

- `client`, `endpoint`: the thread, and the node or proxy that it uses.
- `kind`: the type of the request. `workload` adds further fields for each.
- `begin`, `end`: the times of the request and of its response.
- `outcome`: `ok`; `rejected` for a failed condition or a conflict; `failed` for an error that
  certainly had no effect; or `unknown`. The last two have an `error`.
"""

import json
import threading
import time

ERRORS = ("failed", "unknown")


class History:
    def __init__(self, path):
        self.path, self.origin, self.lock = path, time.monotonic(), threading.Lock()
        self.file = open(path, "w", encoding="utf-8", buffering=1)

    def now(self):
        return round(time.monotonic() - self.origin, 6)

    def add(self, entry):
        with self.lock:
            self.file.write(json.dumps(entry, separators=(",", ":")) + "\n")

    def __iter__(self):
        return read(self.path)


def read(path):
    with open(path, encoding="utf-8") as file:
        yield from map(json.loads, file)
