"""Counts the instructions of a running process with Valgrind's Callgrind.

Most virtual machines have no hardware counters, and Callgrind needs none. It counts the
instructions of all threads in user space. The kernel's work is not included.
"""

from collections import Counter

from .binaries import system


class Callgrind:
    """Start a program with `prefix`, and then call `take` with its PID."""

    def __init__(self, folder):
        self.file, self.dumps = folder / "callgrind.out", 0
        self.vgdb = f"--vgdb-prefix={folder / 'vgdb'}"
        self.prefix = (
            "valgrind",
            "--tool=callgrind",
            "--quiet",
            "--fair-sched=yes",
            "--compress-strings=no",
            f"--callgrind-out-file={self.file}",
            self.vgdb,
        )

    def take(self, pid):
        """Returns the instructions since the last call, by function."""
        system("vgdb", self.vgdb, f"--pid={pid}", "dump", seconds=120)
        self.dumps += 1
        return own_costs(self.file.with_name(f"{self.file.name}.{self.dumps}").read_text())


def own_costs(profile):
    """Returns the instructions of each function without those of its callees.

    See "Callgrind Format Specification" in Valgrind's manual.
    """
    costs, function, is_call, total = Counter(), None, False, None
    for line in profile.splitlines():
        if line.startswith("fn="):
            function = line.removeprefix("fn=")
        elif line.startswith("calls="):
            is_call = True
        elif line.startswith("totals:"):
            total = int(line.split()[1])
        elif line and line[0] in "0123456789+-*":
            # The line after `calls=` has the cost of the callee.
            if not is_call:
                costs[function] += sum(map(int, line.split()[1:2]))
            is_call = False
    assert costs.total() == total, f"the functions add up to {costs.total()}, and not to {total}"
    return costs
