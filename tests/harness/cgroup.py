"""A cgroup with a memory limit, like that of a Kubernetes container. Needs root."""

import contextlib
import uuid
from pathlib import Path

from .wait import eventually

ROOT = Path("/sys/fs/cgroup")


@contextlib.contextmanager
def memory_limit(limit_bytes):
    """Yields a command prefix that applies the limit. Stop the program inside the block."""
    name = f"ringkv-test-{uuid.uuid4().hex}"
    if (ROOT / "memory").is_dir():
        group, limit = ROOT / "memory" / name, "memory.limit_in_bytes"
    else:
        group, limit = ROOT / name, "memory.max"
    group.mkdir()
    try:
        (group / limit).write_text(str(limit_bytes))
        yield ("sh", "-c", f'echo $$ > {group}/cgroup.procs && exec "$@"', "sh")
    finally:
        eventually("the cgroup is empty", lambda: not (group / "cgroup.procs").read_text())
        group.rmdir()
