"""DynamoDB Local, started for a test: a live reference. It is fetched into the cache and never shipped."""

import re
import shutil
import socket
import subprocess
from contextlib import closing
from http.client import HTTPException

from harness.binaries import REPOSITORY
from harness.client import Bare
from harness.process import Process
from harness.wait import eventually


def folder():
    """Where its jars are; fetched by Maven the first time."""
    done = subprocess.run([REPOSITORY / "scripts" / "rivals", "dynamodb-local"], capture_output=True, text=True, timeout=600, check=False)
    assert done.returncode == 0, f"DynamoDB Local can't be had: {done.stderr}"
    return done.stdout.strip()


def free_port():
    with socket.socket() as taken:
        taken.bind(("127.0.0.1", 0))
        return taken.getsockname()[1]


def answers(address):
    """That its port takes a connection is not enough: the next one was seen to be refused."""
    with closing(Bare(address)) as probe:
        try:
            return "TableNames" in probe.call("ListTables")
        except (OSError, HTTPException):
            return False


def told(refused):
    """[exception, message] of a refusal, comparable with one by DynamoDB Local.

    Since June 2026 the service checks what PutItem, UpdateItem and DeleteItem are sent in a newer layer, Query's values too
    (paritysuite/dynamodb-conformance, `error-messages/valueLayers`), and DynamoDB Local, of before, has the same mistakes in the older words:
    without the count, with the placeholder of a value around them, and with what is null beside values without an expression. That is taken
    off here, of both; that it is there, node/tests/dynamo/errors.rs tests.
    """
    message = refused.message
    if "to satisfy constraint: " not in message:
        message = message.removeprefix("1 validation error detected: ")
    message = re.sub(r"^ExpressionAttributeValues contains invalid value: (.*) for key :\w+$", r"\1", message, flags=re.DOTALL)
    message = re.sub(r"^(ExpressionAttributeValues can only be specified when using expressions): .* null$", r"\1", message)
    return [refused.name, message]


class Local:
    """A server in memory; serves when the constructor returns."""

    def __init__(self, tmp_path):
        java = shutil.which("java")
        assert java, "Java 17 is missing: it runs DynamoDB Local"
        jars, port = folder(), free_port()
        main = "com.amazonaws.services.dynamodbv2.local.main.ServerRunner"
        command = (java, f"-Djava.library.path={jars}", "-cp", f"{jars}/*", main, "-inMemory", "-port", str(port))
        self.process = Process(command, tmp_path / "dynamodb-local.log", cwd=tmp_path)
        self.process.hears("CorsParams")
        self.address = f"127.0.0.1:{port}"
        eventually("DynamoDB Local answers", lambda: answers(self.address))
