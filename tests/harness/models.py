"""Per-key consistency models, with which `load` checks responses.

A model is notified when a write begins and when its outcome is known. A write is acknowledged,
rejected (it had no effect), or unknown (it may take effect at any later time, or never). A read is
checked against what was known when it began: `begin_read` returns a lower bound, the floor, and
`check_read` takes it. All times must come from the same clock. A check returns a description of the
violation, or None. Checks take constant time, so they run during the load.

- `Register`: one writer puts 1, 2, 3 and so on, each on the condition that the value increases.
- `Counter`: any number of writers ADD 1 and receive the new sum.
- `Chain`: any number of writers replace the value that they read, on the condition that it is
  unchanged.
- `Plain`: any number of writers put and delete without conditions. Each value is put once.

The checks are necessary conditions of linearizability, so every violation is a real one. The
simulation looks for the violations that they miss.
"""

import threading

NEVER = float("inf")
BEFORE_ALL = float("-inf")


class Model:
    def __init__(self, name):
        self.name = name
        self.lock = threading.Lock()

    def violation(self, text):
        return f"{self.name}: {text}"


class Register(Model):
    def __init__(self, name):
        super().__init__(name)
        self.begun = self.acked_value = 0
        self.rejections = set()

    def begin(self, now):
        self.begun += 1
        return self.begun

    def acked(self, value):
        self.acked_value = max(self.acked_value, value)

    def rejected(self, value):
        self.rejections.add(value)

    def condition_failed(self, value):
        """Always a violation: the key has one writer, and no request may take effect twice."""
        return self.violation(f"{value} was refused by its condition, last acknowledged {self.acked_value}")

    def begin_read(self, now):
        return self.acked_value

    def check_read(self, value, floor):
        value = value or 0
        if value < floor:
            return self.violation(f"read {value}, but {floor} was acknowledged before")
        if value > self.begun:
            return self.violation(f"read {value}, which no client wrote (last begun {self.begun})")
        if value in self.rejections:
            return self.violation(f"read {value}, whose write was refused")
        return None


class Counter(Model):
    def __init__(self, name):
        super().__init__(name)
        self.begun = self.count = self.seen = 0
        self.sums = set()

    def begin(self, now):
        """Returns a lower bound of the sum before this addition."""
        with self.lock:
            self.begun += 1
            return max(self.count, self.seen)

    def acked(self, floor, total):
        with self.lock:
            self.count += 1
            self.seen = max(self.seen, total)
            if total in self.sums:
                return self.violation(f"two ADDs were both answered {total}")
            self.sums.add(total)
            if total <= floor:
                return self.violation(f"an ADD was answered {total}, but the sum was {floor} before it began")
            if total > self.begun:
                return self.violation(f"an ADD was answered {total}, but only {self.begun} were ever begun: one took effect twice")
            return None

    def rejected(self):
        with self.lock:
            self.begun -= 1

    def begin_read(self, now):
        with self.lock:
            return max(self.count, self.seen)

    def check_read(self, value, floor):
        value = value or 0
        with self.lock:
            if value < floor:
                return self.violation(f"read the sum {value}, but it was {floor} before")
            if value > self.begun:
                return self.violation(f"read the sum {value}, but only {self.begun} ADDs were ever begun")
            self.seen = max(self.seen, value)
            return None


class Chain(Model):
    """Each value's parent is the value that it replaced.

    The writes that took effect must form a single chain, and reads must never move back along it.
    """

    def __init__(self, name):
        super().__init__(name)
        self.last = 0
        self.depth = {0: 0}
        self.successors, self.attempts = {}, {}
        self.rejections = set()
        self.deepest = 0

    def begin(self, old):
        """Returns a new, unique value to replace `old` with."""
        with self.lock:
            self.last += 1
            self.depth[self.last] = self.depth[old] + 1
            self.attempts[old] = self.attempts.get(old, 0) + 1
            return self.last

    def acked(self, old, value):
        with self.lock:
            self.deepest = max(self.deepest, self.depth[value])
            other = self.successors.setdefault(old, value)
            return self.violation(f"{other} and {value} both replaced {old}: one of them is lost") if other != value else None

    def rejected(self, old, value):
        with self.lock:
            self.rejections.add(value)
            self.attempts[old] -= 1

    def condition_failed(self, old, value):
        """`old` was read earlier, so the condition can fail only if another write replaced it."""
        with self.lock:
            self.rejections.add(value)
            self.attempts[old] -= 1
            if self.attempts[old] == 0 and old not in self.successors:
                return self.violation(f"{value} found {old} replaced, but no client tried to")
            return None

    def begin_read(self, now):
        with self.lock:
            return self.deepest

    def check_read(self, value, floor):
        value = value or 0
        with self.lock:
            if value not in self.depth:
                return self.violation(f"read {value}, which no client wrote")
            if value in self.rejections:
                return self.violation(f"read {value}, whose write was refused")
            if self.depth[value] < floor:
                return self.violation(f"read {value}, the {self.depth[value]}. of its line, but the {floor}. was there before")
            self.deepest = max(self.deepest, self.depth[value])
            return None


class Plain(Model):
    """A key with unconditional puts and deletes.

    A read of a value is stale if another write began after that value's write ended, and was
    acknowledged before the read began.
    """

    DELETED = 0

    def __init__(self, name):
        super().__init__(name)
        self.last = 0
        #: The time at which each value's write ended. The initial state and all deletes share the
        #: value `DELETED`, which has the time of the latest delete.
        self.ended = {self.DELETED: BEFORE_ALL}
        self.open_deletes = 0
        self.newest_begin = BEFORE_ALL
        self.rejections = set()

    def begin(self, now, delete=False):
        with self.lock:
            if delete:
                self.open_deletes += 1
                return self.DELETED
            self.last += 1
            self.ended[self.last] = NEVER
            return self.last

    def acked(self, value, begin, now):
        with self.lock:
            self.newest_begin = max(self.newest_begin, begin)
            if value == self.DELETED:
                self.open_deletes -= 1
                self.ended[value] = max(self.ended[value], now)
            else:
                self.ended[value] = now

    def rejected(self, value):
        with self.lock:
            if value == self.DELETED:
                self.open_deletes -= 1
            else:
                self.rejections.add(value)

    def begin_read(self, now):
        with self.lock:
            return self.newest_begin

    def check_read(self, value, floor):
        value = value or self.DELETED
        with self.lock:
            if value not in self.ended:
                return self.violation(f"read {value}, which no client wrote")
            if value in self.rejections:
                return self.violation(f"read {value}, whose write was refused")
            if value == self.DELETED and self.open_deletes:
                return None
            if self.ended[value] < floor:
                what = "no item" if value == self.DELETED else f"{value}"
                return self.violation(f"read {what}, but a later write was acknowledged before")
            return None
