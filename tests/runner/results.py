"""Records the results of the parts of `make test-full`, so that a long run can resume."""

import fcntl
import json
import os
import subprocess
from datetime import datetime, timezone
from pathlib import Path

#: The number of results that are kept for each part.
RESULTS_PER_PART = 20


def describe_commit(root):
    """Returns the commit that is checked out at `root`.

    Returns None if the files differ from that commit, or if `root` is not a Git repository.
    """

    def git(*arguments):
        return subprocess.run(("git", *arguments), cwd=root, capture_output=True, text=True)

    # The part `console` writes its screenshots there, and no test reads them.
    commit, changes = git("rev-parse", "HEAD"), git("status", "--porcelain", "--", ".", ":!docs/images")
    if commit.returncode or changes.returncode or changes.stdout:
        return None
    return commit.stdout.strip()


class Results:
    """A JSON file that maps the name of each part to its results, the oldest first."""

    def __init__(self, path):
        self.path = path

    @classmethod
    def in_cache(cls):
        cache = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache")
        return cls(cache / "ringkv/test-full.json")

    def _read(self):
        try:
            return json.loads(self.path.read_text())
        except (FileNotFoundError, ValueError):
            return {}

    def record(self, part, commit, passed, seconds):
        """Adds a result. `commit` is None if the tested files were not those of a commit."""
        finished = datetime.now(timezone.utc).isoformat(timespec="seconds")
        result = {"commit": commit, "passed": passed, "seconds": round(seconds), "at": finished}
        self.path.parent.mkdir(parents=True, exist_ok=True)
        with open(self.path.with_suffix(".lock"), "w") as lock:
            fcntl.flock(lock, fcntl.LOCK_EX)
            parts = self._read()
            parts[part] = [*parts.get(part, []), result][-RESULTS_PER_PART:]
            temporary = self.path.with_suffix(".tmp")
            temporary.write_text(json.dumps(parts, indent=1))
            temporary.replace(self.path)

    def latest(self, part, commit):
        """Returns the part's latest result on `commit`, or else its latest result, or None."""
        results = self._read().get(part, [])
        on_commit = [result for result in results if commit and result["commit"] == commit]
        return (on_commit or results or [None])[-1]

    def pending(self, parts, commit):
        """Returns the parts whose latest run on `commit` is missing or has failed."""

        def has_passed(result):
            return commit and result and result["commit"] == commit and result["passed"]

        return [part for part in parts if not has_passed(self.latest(part, commit))]

    def report(self, parts, commit):
        """Returns a table of the latest results, followed by the list of the pending parts."""
        width = max(map(len, parts))
        lines = [f"{'Part':<{width}}  Result  Commit       Minutes  Finished"]
        for part in parts:
            if result := self.latest(part, commit):
                outcome = "passed" if result["passed"] else "FAILED"
                tested = result["commit"][:8] if result["commit"] else "uncommitted"
                minutes = result["seconds"] / 60
                row = f"{outcome}  {tested:<11}  {minutes:>7.1f}  {result['at']}"
            else:
                row = "-"
            lines.append(f"{part:<{width}}  {row}")
        pending = self.pending(parts, commit)
        if not commit:
            summary = "The files differ from the last commit, so no result counts. Commit them."
        elif pending:
            summary = f"Not passed on {commit[:8]}: {' '.join(pending)}"
        else:
            summary = f"All parts have passed on {commit[:8]}."
        return "\n".join([*lines, "", summary])
