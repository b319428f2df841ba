"""Runs dynoxide, an open-source emulator of DynamoDB, as a reference and as a source."""

import subprocess

from .binaries import REPOSITORY
from .ports import free_ports
from .process import Process


class Dynoxide:
    """An in-memory server, which is built on first use. The constructor waits until it serves."""

    def __init__(self, tmp_path):
        program = subprocess.check_output([REPOSITORY / "scripts" / "baselines", "dynoxide"], text=True).strip()
        (port,) = free_ports(1)
        self.process = Process((program, "--port", port), tmp_path / "dynoxide.log")
        self.process.wait_for_line("listening on")
        self.address = f"127.0.0.1:{port}"
        self.url = f"http://{self.address}"
