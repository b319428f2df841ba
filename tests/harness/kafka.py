"""Apache Kafka as one process in KRaft mode, read with Kafka's own Java client."""

import functools
import json
import subprocess

from .binaries import clean_environment, system
from .ports import free_ports
from .process import Process
from .suites import build_java

USER = {"username": "pipeline", "password": "first-secret"}
JAVA = ("java", "-Xmx512m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1")
START_SECONDS = 180


@functools.cache
def _class_path():
    jars, classes = build_java("kafka")
    return f"{jars}/*:{classes}"


class Kafka:
    """A running broker. `plain` needs no credentials, and `secure` needs TLS and SCRAM."""

    def __init__(self, root):
        self.root, self.ca, self.java, self.starts = root, root / "ca.crt", (*JAVA, "-cp", _class_path()), 0
        root.mkdir()
        self.plain, self.secure, controller = (f"127.0.0.1:{port}" for port in free_ports(3))
        self._issue_certificate()
        listeners = f"PLAINTEXT://{self.plain},SASL_SSL://{self.secure}"
        settings = {
            "process.roles": "broker,controller",
            "node.id": 1,
            "controller.quorum.voters": f"1@{controller}",
            "controller.listener.names": "CONTROLLER",
            "listeners": f"{listeners},CONTROLLER://{controller}",
            "advertised.listeners": listeners,
            "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,SASL_SSL:SASL_SSL,CONTROLLER:PLAINTEXT",
            "sasl.enabled.mechanisms": "SCRAM-SHA-512",
            "listener.name.sasl_ssl.scram-sha-512.sasl.jaas.config": "org.apache.kafka.common.security.scram.ScramLoginModule required;",
            "ssl.keystore.type": "PEM",
            "ssl.keystore.location": root / "server.pem",
            "log.dirs": root / "data",
            "log.cleaner.enable": "false",
            "auto.create.topics.enable": "false",
        }
        (root / "server.properties").write_text("".join(f"{name}={value}\n" for name, value in settings.items()))
        user = f"SCRAM-SHA-512=[name={USER['username']},password={USER['password']}]"
        options = ("--config", root / "server.properties", "--cluster-id", "cmluZ2t2LXRlc3QtMDAwMA", "--add-scram", user)
        system(*self.java, "kafka.tools.StorageTool", "format", *options, seconds=START_SECONDS)
        self.start()

    def _issue_certificate(self):
        new = ("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-days", "2")
        system(*new, "-subj", "/CN=ca", "-keyout", "ca.key", "-out", "ca.crt", "-addext", "keyUsage=keyCertSign", cwd=self.root)
        leaf = ("-addext", "subjectAltName=IP:127.0.0.1", "-addext", "basicConstraints=CA:FALSE", "-CA", "ca.crt", "-CAkey", "ca.key")
        system(*new, "-subj", "/CN=kafka", "-keyout", "server.key", "-out", "server.crt", *leaf, cwd=self.root)
        (self.root / "server.pem").write_text((self.root / "server.key").read_text() + (self.root / "server.crt").read_text())

    def start(self):
        self.starts += 1
        self.process = Process((*self.java, "kafka.Kafka", self.root / "server.properties"), self.root / f"log-{self.starts}")
        self.process.wait_for_line("Kafka Server started", START_SECONDS)

    def kill(self):
        self.process.close()

    def _run(self, *arguments):
        command = [*self.java, "Topics", self.plain, *map(str, arguments)]
        result = subprocess.run(command, capture_output=True, text=True, timeout=START_SECONDS, env=clean_environment())
        assert result.returncode == 0, result.stderr[-4000:]
        return result.stdout

    def set_topic(self, topic, partitions, message_bytes_max):
        """Creates a topic if it is missing, and sets its `max.message.bytes`."""
        self._run("set", topic, partitions, message_bytes_max)

    def messages(self, topic):
        """Returns (key, value) of each message, partition by partition, both parsed as JSON.

        Fails if a key is in another partition than the Java producer would choose.
        """
        return [tuple(map(json.loads, line.split("\t"))) for line in self._run("read", topic).split("\n") if line]
