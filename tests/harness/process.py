"""Child processes that log to files. Each is listed in `STARTED` and killed after its test."""

import os
import signal
import subprocess

from .binaries import clean_environment
from .wait import eventually

#: The resources that have not been closed yet, oldest first. Each has `close()` and `logs()`.
STARTED = []
LOG_TAIL_BYTES = 8_000


def tail(path):
    """Returns the end of a file, or None if it cannot be read."""
    try:
        with open(path, "rb") as file:
            file.seek(max(0, os.fstat(file.fileno()).st_size - LOG_TAIL_BYTES))
            return file.read().decode(errors="replace")
    except OSError:
        return None


def is_alive(pid):
    """Returns whether a process is alive.

    A zombie counts as alive until its last thread has exited, because it still holds its ports.
    """
    try:
        with open(f"/proc/{pid}/stat", encoding="ascii", errors="replace") as file:
            fields = file.read().rsplit(")", 1)[1].split()
            return fields[0] not in "ZXx" or int(fields[17]) > 1
    except OSError:
        return False


def is_running(pid, argument):
    """Returns whether a process is alive and has `argument`, which guards against PID reuse."""
    try:
        with open(f"/proc/{pid}/cmdline", "rb") as file:
            return is_alive(pid) and str(argument).encode() in file.read().split(b"\0")
    except OSError:
        return False


def find_pids(argument):
    """Returns the PIDs of the processes that have `argument`, without relying on PID files."""
    pids = [int(name) for name in os.listdir("/proc") if name.isdecimal()]
    return [pid for pid in pids if is_running(pid, argument)]


def send_signal(pid, signum):
    """Sends a signal, unless the process has already exited."""
    try:
        os.kill(pid, signum)
    except ProcessLookupError:
        pass


class Process:
    """A child process whose stdout and stderr go to the file `log`.

    `prefix` is a wrapper command, such as nsenter or setpriv.
    """

    def __init__(self, arguments, log, env=None, cwd=None, prefix=()):
        self.log = log
        self.command = [str(a) for a in (*prefix, *arguments)]
        with open(log, "ab") as out:
            self.child = subprocess.Popen(
                self.command, stdin=subprocess.DEVNULL, stdout=out, stderr=out, env=clean_environment(**(env or {})), cwd=cwd, start_new_session=True
            )
        STARTED.append(self)

    @property
    def pid(self):
        return self.child.pid

    def output(self):
        with open(self.log, encoding="utf-8", errors="replace") as file:
            return file.read()

    def wait_for_line(self, text, seconds=60):
        """Returns the first line that contains `text`. Waits for it unless the process exits."""

        def check():
            exited = self.child.poll() is not None
            for line in self.output().splitlines():
                if text in line:
                    return line
            assert not exited, f"{self.command} exited with {self.child.returncode} before it printed {text!r}: {self.output()}"
            return None

        return eventually(f"{text!r} from {self.command}", check, seconds, every=0.002)

    def send_signal(self, signum):
        if self.child.poll() is None:
            self.child.send_signal(signum)

    def wait(self, seconds=30):
        return self.child.wait(seconds)

    def terminate(self, seconds=30):
        """Sends SIGTERM and returns the exit status."""
        self.send_signal(signal.SIGTERM)
        return self.wait(seconds)

    def kill(self):
        """Sends SIGKILL and waits for the process to exit."""
        self.send_signal(signal.SIGKILL)
        return self.wait()

    def close(self):
        self.kill()
        if self in STARTED:
            STARTED.remove(self)

    def logs(self):
        return {" ".join(self.command): tail(self.log)}
