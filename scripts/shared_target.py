"""Runs a Cargo command so that several clones can safely share one target directory.

Usage: shared_target.py COMMAND...    (from the root of a clone, with CARGO_TARGET_DIR set)

Cargo compares modification times to decide what to compile. In a new clone every file is new, so
Cargo compiles everything again. In an old clone every file is old, so Cargo wrongly reuses what
another clone has compiled since.

This script stores the hash and the modification time of each source file in the target directory.
When a different clone uses the directory next, files with different content get the current time,
and the other files of a new clone get the stored time. A clone waits while another clone is running
a command.
"""

import fcntl
import hashlib
import itertools
import json
import os
import signal
import subprocess
import sys
import uuid
from pathlib import Path
from time import sleep

#: Directories that hold no input of the compiler. Hidden directories are skipped too.
SKIPPED = {"target", "node_modules", "__pycache__", "corpus", "ringkv-data"}


def sources(root):
    """Yields (relative path, digest) for all files and directories that a build may read.

    A directory's digest covers the names of its entries, because a build script can ask Cargo to
    watch a whole directory.
    """
    for directory, subdirectories, files in os.walk(root):
        subdirectories[:] = [n for n in subdirectories if n not in SKIPPED and n[0] != "."]
        relative = Path(directory).relative_to(root)
        yield str(relative), digest("\0".join(sorted(subdirectories + files)).encode())
        for name in files:
            path = Path(directory, name)
            if path.is_file() and not path.is_symlink():
                yield str(relative / name), digest(path.read_bytes())


def digest(content):
    return hashlib.sha256(content).hexdigest()


class SharedTarget:
    """A target directory, as seen from the clone at `root`."""

    def __init__(self, directory, root):
        directory.mkdir(parents=True, exist_ok=True)
        self.directory, self.root = directory, root
        # The random id tells this clone apart from an earlier clone at the same path.
        id_file = root / ".cargo" / "clone-id"
        self.is_new_clone = not id_file.exists()
        if self.is_new_clone:
            id_file.parent.mkdir(exist_ok=True)
            id_file.write_text(uuid.uuid4().hex)
        self.clone = f"{root} {id_file.read_text()}"
        self.record = directory / "sources.json"
        self.lock = open(directory / "sources.lock", "w")

    def acquire(self):
        """Makes this clone the user of the directory until the process exits.

        Commands of one clone hold the lock together. A change of clone needs it exclusively.
        """
        for attempt in itertools.count():
            fcntl.flock(self.lock, fcntl.LOCK_SH)
            if self._read()["clone"] == self.clone:
                return
            try:
                fcntl.flock(self.lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                if attempt == 0:
                    print(f"Waiting for another clone that uses {self.directory}", file=sys.stderr)
                # A blocking call would also wait for later commands of this clone.
                fcntl.flock(self.lock, fcntl.LOCK_UN)
                sleep(0.2)
                continue
            record = self._read()
            if record["clone"] != self.clone:
                self._set_times(record["files"])
                self.save()

    def save(self):
        """Records the current state of the sources."""
        try:
            files = {path: [content, (self.root / path).stat().st_mtime_ns] for path, content in sources(self.root)}
        except FileNotFoundError:
            # The tree is being changed. Without a record, the next clone compiles everything.
            files = {}
        temporary = self.record.with_suffix(f".{os.getpid()}")
        temporary.write_text(json.dumps({"clone": self.clone, "files": files}))
        temporary.replace(self.record)

    def _read(self):
        try:
            return json.loads(self.record.read_text())
        except (FileNotFoundError, ValueError):
            return {"clone": None, "files": {}}

    def _set_times(self, recorded):
        # An earlier time could hide an edit from another target directory that this clone has used.
        may_backdate = self.is_new_clone and not (self.root / "target").exists()
        for path, content in sources(self.root):
            file = self.root / path
            recorded_content, time = recorded.get(path, (None, None))
            if content != recorded_content:
                os.utime(file)
            elif may_backdate or time > file.stat().st_mtime_ns:
                os.utime(file, ns=(time, time))


def main(command):
    target = SharedTarget(Path(os.environ["CARGO_TARGET_DIR"]), Path.cwd())
    target.acquire()
    # The first record remains if this process is killed. The second covers edits during the build.
    target.save()
    with subprocess.Popen(command) as child:
        # Ctrl-C reaches the child directly. SIGTERM may have been sent to this process only.
        signal.signal(signal.SIGINT, signal.SIG_IGN)
        signal.signal(signal.SIGTERM, lambda *_: child.terminate())
    target.save()
    return child.returncode if child.returncode >= 0 else 128 - child.returncode


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
