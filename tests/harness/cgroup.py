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


def start_with_memory_limit(rides, limit_bytes, cleanup):
    """Starts each node in a cgroup of its own. `cleanup` kills the nodes and removes the groups."""
    cases = []
    for name in rides.names:
        *_, enter, _ = cleanup.enter_context(memory_limit(limit_bytes))
        cases.append(f'*/{name}/*) set -- {rides.node_binary} "$@"; {enter} ;;')
    script = rides.root / "kv-node-limited"
    script.write_text(f'#!/bin/sh\ncase "$*" in\n{" ".join(cases)}\nesac\nexec {rides.node_binary} "$@"\n')
    script.chmod(0o755)
    rides.node_binary = script
    cleanup.callback(rides.kill_all)
    rides.start()
