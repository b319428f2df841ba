"""Runs a list of steps, and reports the time and the test counts of each."""

import os
import re
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field

#: How long a step may take to clean up after Ctrl-C before it is killed, in seconds.
CLEANUP_SECONDS = 60

#: Runs a command with the lowest CPU and I/O priority. If the kernel schedules sessions as groups,
#: `nice` only counts within the session, so the group's priority is lowered too.
LOW_PRIORITY = (
    "bash",
    "-c",
    '{ echo 19 > /proc/self/autogroup; } 2>/dev/null; exec nice -n 19 ionice -c 3 "$@"',
    "bash",
)


class Interrupted(Exception):
    """A signal has stopped the run. Its steps have ended, and its summary has been printed."""


def count_cargo(line):
    """Returns the test counts in a summary line of Rust's test harness, or None for other lines."""
    match = re.match(r"test result: \w+\. (\d+) passed; (\d+) failed;", line)
    return match and Counter(passed=int(match[1]), failed=int(match[2]))


def count_pytest(line):
    """Returns the test counts in pytest's last line, or None for other lines.

    Errors count as failures. So do skipped tests, because no test may pass by being skipped.
    """
    match = re.fullmatch(r"(\d+ [a-z ]+(?:, \d+ [a-z ]+)*) in [\d.]+s.*", line.strip("= \n"))
    if not match:
        return None
    counts = Counter()
    for number, outcome in re.findall(r"(\d+) ([a-z ]+)", match[1]):
        if outcome == "passed":
            counts["passed"] += int(number)
        elif outcome in ("failed", "error", "errors", "skipped", "xfailed", "xpassed"):
            counts["failed"] += int(number)
    return counts


@dataclass(frozen=True)
class Step:
    """One command of a tier."""

    name: str
    command: tuple[str, ...]
    #: Variables to add to the environment.
    env: dict[str, str] = field(default_factory=dict)
    #: Extracts test counts from a line of output. It is None for steps that lint or build. If such
    #: a step fails, the run stops. After a failed test step, the run continues.
    counter: Callable | None = None
    #: Runs at low priority beside the following steps. Its output is shown when it is awaited.
    background: bool = False
    #: Names of background steps that must have finished before this one starts.
    after: tuple[str, ...] = ()


class Execution:
    """A step that has been started."""

    def __init__(self, step):
        self.step, self.counts, self.seconds = step, Counter(), None
        self.output = tempfile.TemporaryFile("w+") if step.background else sys.stdout
        self.started = time.monotonic()
        self.process = subprocess.Popen(
            (*LOW_PRIORITY, *step.command) if step.background else step.command,
            env=os.environ | step.env,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            errors="replace",
            start_new_session=True,
        )
        self.reader = threading.Thread(target=self._read, daemon=True)
        self.reader.start()
        self.waiter = threading.Thread(target=self._wait, daemon=True)
        self.waiter.start()

    def _read(self):
        for line in self.process.stdout:
            print(line, end="", file=self.output, flush=True)
            if self.step.counter:
                self.counts.update(self.step.counter(line) or {})

    def _wait(self):
        self.process.wait()
        self.seconds = time.monotonic() - self.started

    def finish(self):
        """Waits for the step, shows any buffered output, and returns whether it passed."""
        self.waiter.join()
        # A process that the step has left behind may keep the pipe open.
        self.reader.join(10)
        if self.step.background:
            print(f"=== {self.step.name} (output of the background step)")
            self.output.seek(0)
            sys.stdout.writelines(self.output)
        found_no_tests = self.step.counter and not self.counts.total()
        if found_no_tests:
            print(f"=== {self.step.name}: no test result was reported")
        if (self.process.returncode != 0 or found_no_tests) and not self.counts["failed"]:
            self.counts["failed"] = 1
        return not self.counts["failed"]

    def send(self, number):
        """Sends a signal to all processes of the step, and returns whether any are left."""
        try:
            os.killpg(self.process.pid, number)
        except ProcessLookupError:
            return False
        return True


def stop(executions):
    """Interrupts steps as Ctrl-C would, and kills them after a timeout or a second Ctrl-C."""
    deadline = time.monotonic() + CLEANUP_SECONDS
    try:
        for execution in executions:
            execution.send(signal.SIGINT)
        for execution in executions:
            execution.waiter.join(deadline - time.monotonic())
            # The background jobs of a shell script ignore SIGINT.
            execution.send(signal.SIGTERM)
            while execution.send(0) and time.monotonic() < deadline:
                time.sleep(0.1)
    except KeyboardInterrupt:
        pass
    for execution in executions:
        execution.send(signal.SIGKILL)


def run(title, steps):
    """Runs the steps in order, prints a summary, and returns whether all of them passed.

    Raises `Interrupted` after Ctrl-C, SIGTERM or SIGHUP.
    """
    started, running, finished = time.monotonic(), {}, {}
    is_interrupted = False

    def finish(name):
        """Returns whether the run may continue."""
        if name in running:
            running[name].finish()
            finished[name] = running.pop(name)
        return finished[name].step.counter or not finished[name].counts["failed"]

    def run_steps():
        for step in steps:
            if not all(map(finish, step.after)):
                return
            print(f"=== {step.name}{' (in the background)' * step.background}", flush=True)
            running[step.name] = Execution(step)
            if not step.background and not finish(step.name):
                return
        for name in list(running):
            finish(name)

    # If this process was started with SIGINT ignored, the steps would otherwise inherit that.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    # `nohup` must keep working.
    if signal.getsignal(signal.SIGHUP) != signal.SIG_IGN:
        signal.signal(signal.SIGHUP, signal.default_int_handler)
    try:
        run_steps()
    except KeyboardInterrupt:
        is_interrupted = True
        print("\n=== Interrupted. Waiting for the running steps to clean up.", flush=True)
    finally:
        stop(running.values())
    passed = summarize(title, steps, finished, time.monotonic() - started)
    if is_interrupted:
        raise Interrupted
    return passed


def summarize(title, steps, finished, seconds):
    """Prints one row for each step and the totals, and returns whether all steps passed."""

    def row(name, duration, passed="", failed="", note=""):
        print(f"{name:<{width}}  {duration:>7}  {passed:>6}  {failed:>6}  {note}".rstrip())

    def clock(seconds):
        return "{}:{:02}".format(*divmod(round(seconds), 60))

    width = max(len(name) for name in ("Total", *(step.name for step in steps)))
    total = Counter()
    print(f"\n=== Summary of {title}")
    row("Step", "Time", "Passed", "Failed")
    for step in steps:
        if step.name not in finished:
            row(step.name, "-", note="did not finish")
            continue
        execution = finished[step.name]
        counts = execution.counts
        total.update(counts)
        numbers = (counts["passed"], counts["failed"]) if counts.total() else ("", "")
        note = "FAILED" if counts["failed"] else "in the background" * step.background
        row(step.name, clock(execution.seconds), *numbers, note)
    row("Total", clock(seconds), total["passed"], total["failed"])
    if any(step.counter for step in steps):
        print(f"{total['passed']} passed, {total['failed']} failed", flush=True)
    return len(finished) == len(steps) and not total["failed"]
