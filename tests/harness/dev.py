"""`kv-node dev`: a single node without an operator."""

import time

from .binaries import binary
from .client import dynamodb
from .process import Process

LISTENING = "listening on http://"


class Dev:
    """A node that listens on a free port. The constructor returns when the node is serving."""

    def __init__(self, tmp_path, *arguments, data_dir=None, prefix=(), env=None):
        storage = ("--data-dir", data_dir) if data_dir else ("--in-memory",)
        command = (binary("kv-node"), "dev", "--listen", "127.0.0.1:0", *storage, *arguments)
        log = tmp_path / f"dev-{time.monotonic_ns()}.log"
        begin = time.monotonic()
        self.process = Process(command, log, prefix=prefix, env=env)
        line = self.process.wait_for_line(LISTENING)
        self.start_seconds = time.monotonic() - begin
        self.url = "http://" + line.split(LISTENING, 1)[1].strip()

    @property
    def address(self):
        return self.url.removeprefix("http://")

    def client(self, **options):
        return dynamodb(self.url, **options)

    def stop(self):
        """Sends SIGTERM and returns the exit status."""
        status = self.process.terminate()
        self.process.close()
        return status

    def kill(self):
        self.process.kill()
        self.process.close()
