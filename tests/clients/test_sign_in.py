"""Each AWS SDK signs in with its default credential chain, refreshes its session and is revoked.

One program per SDK reads an item in a loop, and prints `Success` or `Failure: ...` each time.
All programs run at once, because a session lasts at least a minute.
"""

import os
import sys
import time

import pytest

from harness import suites
from harness.access import UNKNOWN, audit_lines, connect, declare, environment
from harness.binaries import REPOSITORY, system
from harness.client import REGION, create_table
from harness.identity import NAMESPACE, role, role_arn, token
from harness.process import Process
from harness.wait import eventually

pytestmark = pytest.mark.part("sdks")

SESSION_SECONDS = 60
REVOCATION_SECONDS = 10


def programs():
    """Builds the programs, and returns the command of each by its SDK."""
    modules = system(REPOSITORY / "scripts/setup", "javascript", seconds=600, env=dict(os.environ)).splitlines()[-1]
    return {
        # boto3 does not read AWS_REGION.
        "python": ("env", f"AWS_DEFAULT_REGION={REGION}", sys.executable, suites.CLIENTS / "python/sign_in.py"),
        "go": (suites.go_program("signin"),),
        "javascript": ("env", f"NODE_PATH={modules}", "node", suites.CLIENTS / "javascript/sign-in.js"),
        "java": (*suites.java_command(*suites.build_java("java")), "SignIn"),
        "rust": (suites.rust_example("sign_in"),),
    }


class Workload:
    """A running program whose role is named after its SDK.

    It starts with a token of the service account `SDK-first`. The next token is one of
    `SDK-second`, so that the audit log shows which token the SDK has sent.
    """

    def __init__(self, rides, sdk, command):
        self.rides, self.sdk, self.token_file = rides, sdk, rides.root / f"{sdk}.token"
        self.mount_token("first")
        variables = {
            "AWS_WEB_IDENTITY_TOKEN_FILE": str(self.token_file),
            "AWS_ROLE_ARN": role_arn(sdk),
            "AWS_ENDPOINT_URL_STS": rides.urls()[0],
            "AWS_ENDPOINT_URL_DYNAMODB": rides.urls()[0],
            "AWS_REGION": REGION,
            # These hide the user's own AWS settings.
            "AWS_CONFIG_FILE": os.devnull,
            "AWS_SHARED_CREDENTIALS_FILE": os.devnull,
        }
        self.process = Process(command, rides.root / f"{sdk}.log", env=variables)

    def mount_token(self, which):
        """Replaces the token atomically, as the kubelet does."""
        new = self.token_file.with_suffix(".new")
        new.write_text(token(self.rides, f"{self.sdk}-{which}"))
        new.replace(self.token_file)

    def sign_ins(self, which):
        subject = f"system:serviceaccount:{NAMESPACE}:{self.sdk}-{which}"
        return sum(line["reason"] == "sign_in" and line["subject"] == subject for line in audit_lines(self.rides))

    def outcomes(self):
        complete_lines = self.process.output().split("\n")[:-1]
        return [line for line in complete_lines if line.startswith(("Success", "Failure"))]

    def next_outcomes(self, count):
        before = len(self.outcomes())
        eventually(f"{count} more requests of {self.sdk}", lambda: len(self.outcomes()) >= before + count, 30)
        return self.outcomes()[before:]


def test_the_sdks_sign_in_refresh_and_are_revoked(cluster, subtests, log_result):
    commands, rides = programs(), cluster(nodes=1)
    token(rides, "any")
    declare(rides, {sdk: role(f"{sdk}-first", f"{sdk}-second", sessionDuration=f"{SESSION_SECONDS}s") for sdk in commands})
    rides.start()
    create_table(connect(environment(rides, "rides-credentials")), "carts")
    workloads = [Workload(rides, sdk, command) for sdk, command in commands.items()]

    for workload in workloads:
        eventually(f"the first request of {workload.sdk}", workload.outcomes)
        workload.mount_token("second")
    end = time.monotonic() + SESSION_SECONDS + 5
    eventually("the end of the first sessions", lambda: time.monotonic() > end, 2 * SESSION_SECONDS, every=1)
    for workload in workloads:
        with subtests.test(f"{workload.sdk} signs in and refreshes"):
            workload.next_outcomes(2)
            assert set(workload.outcomes()) == {"Success"}
            first, second = workload.sign_ins("first"), workload.sign_ins("second")
            assert first and second
            log_result(f"{workload.sdk}: {first + second} sign-ins for {len(workload.outcomes())} requests")

    declare(rides, {sdk: role() for sdk in commands})
    deadline = time.monotonic() + REVOCATION_SECONDS
    for workload in workloads:
        with subtests.test(f"{workload.sdk} is revoked"):
            eventually(f"a failure of {workload.sdk}", lambda it=workload: it.outcomes()[-1] != "Success", deadline - time.monotonic())
            assert "Success" not in workload.next_outcomes(2)
            # Either the session or the next sign-in is rejected, and the SDK reports the reason.
            failure = next(line for line in workload.outcomes() if line != "Success")
            assert any(text in failure for text in (UNKNOWN, "security token", "AccessDenied")), failure
