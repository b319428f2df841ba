"""Runs DynamoDB Local as a reference. It is downloaded to the cache and never distributed."""

import re
import shutil
import subprocess
from contextlib import closing
from http.client import HTTPException

from harness.binaries import REPOSITORY
from harness.client import RawClient
from harness.ports import free_ports
from harness.process import Process
from harness.wait import eventually


def jar_directory():
    """Returns the directory of its JAR files, which Maven downloads on first use."""
    result = subprocess.run([REPOSITORY / "scripts" / "baselines", "dynamodb-local"], capture_output=True, text=True, timeout=600, check=False)
    assert result.returncode == 0, f"cannot download DynamoDB Local: {result.stderr}"
    return result.stdout.strip()


def is_serving(address):
    """Sends a request, because the port has refused connections right after accepting one."""
    with closing(RawClient(address)) as probe:
        try:
            return "TableNames" in probe.call("ListTables")
        except (OSError, HTTPException):
            return False


def normalized_error(error):
    """Returns [exception, message] of an error, in a form that is comparable with DynamoDB Local.

    Since June 2026, DynamoDB validates PutItem, UpdateItem, DeleteItem and the values of Query in a
    newer layer (paritysuite/dynamodb-conformance, `error-messages/valueLayers`). DynamoDB Local
    still uses the older messages, which lack the error count, name the placeholder of an invalid
    value, and list the null parameters when values have no expression. This function removes those
    parts from the messages of both servers. node/dynamo/tests/dynamo/errors.rs tests the exact
    messages.
    """
    message = error.message
    if "to satisfy constraint: " not in message:
        message = message.removeprefix("1 validation error detected: ")
    message = re.sub(r"^ExpressionAttributeValues contains invalid value: (.*) for key :\w+$", r"\1", message, flags=re.DOTALL)
    message = re.sub(r"^(ExpressionAttributeValues can only be specified when using expressions): .* null$", r"\1", message)
    return [error.name, message]


class Local:
    """An in-memory DynamoDB Local. The constructor returns when it is serving."""

    def __init__(self, tmp_path):
        java = shutil.which("java")
        assert java, "DynamoDB Local needs Java 17, which is missing"
        jars, (port,) = jar_directory(), free_ports(1)
        main = "com.amazonaws.services.dynamodbv2.local.main.ServerRunner"
        command = (java, f"-Djava.library.path={jars}", "-cp", f"{jars}/*", main, "-inMemory", "-port", str(port))
        self.process = Process(command, tmp_path / "dynamodb-local.log", cwd=tmp_path)
        self.process.wait_for_line("CorsParams")
        self.address = f"127.0.0.1:{port}"
        eventually("DynamoDB Local is serving", lambda: is_serving(self.address))
