"""The web console: its HTTP API, and a browser that fails on script errors and foreign requests."""

import http.client
import json
import re
import shutil
from contextlib import contextmanager
from urllib.parse import urlencode

from .binaries import REPOSITORY, system

#: The account of tables in a cluster without access keys.
ACCOUNT = "000000000000"


class Console:
    """The console whose link a process has printed."""

    def __init__(self, process):
        self.link = re.search(r"http://\S+", process.wait_for_line("/#token="))[0]
        self.origin, self.token = self.link.split("/#token=")
        self.address = self.origin.removeprefix("http://")

    def request(self, method, path, body=None, **headers):
        """Returns the status, the headers and the body of a response."""
        connection = http.client.HTTPConnection(self.address, timeout=40)
        try:
            connection.request(method, path, body, headers)
            response = connection.getresponse()
            return response.status, response.headers, response.read()
        finally:
            connection.close()

    def try_call(self, method, **body):
        """Returns the status and the parsed body of a call."""
        status, _, response = self.request("POST", f"/api/{method}", json.dumps(body), Authorization=f"Bearer {self.token}")
        return status, json.loads(response)

    def call(self, method, **body):
        status, response = self.try_call(method, **body)
        assert status == 200, f"{method}: {status} {response}"
        return response

    def dynamo(self, operation, account=ACCOUNT, **parameters):
        return self.try_call("Dynamo", account=account, operation=operation, input=parameters)

    def url(self, path, **parameters):
        """Returns the URL of a view."""
        return f"{self.origin}/#{path}" + (f"?{urlencode(parameters)}" if parameters else "")


@contextmanager
def browser(console):
    """Yields a page of Debian's Chromium in which the console is open."""
    from playwright.sync_api import expect, sync_playwright

    system(REPOSITORY / "scripts/setup", "browser", seconds=900)
    expect.set_options(timeout=30_000)
    problems = []

    def on_message(message):
        # The browser reports each response with an error status. Tests cause those on purpose.
        if message.type == "error" and "Failed to load resource" not in message.text:
            problems.append(message.text)

    def on_request(request):
        if not request.url.startswith(console.origin + "/"):
            problems.append(f"a request for {request.url}")

    with sync_playwright() as playwright:
        chromium = playwright.chromium.launch(executable_path=shutil.which("chromium"))
        context = chromium.new_context(viewport={"width": 1440, "height": 900}, timezone_id="UTC")
        context.on("weberror", lambda error: problems.append(error.error.stack))
        context.on("dialog", lambda dialog: (problems.append("a dialog was opened"), dialog.dismiss()))
        context.on("console", on_message)
        context.on("request", on_request)
        page = context.new_page()
        page.goto(console.link)
        try:
            yield page
        except BaseException:
            print(f"{page.url}\n{page.inner_text('body')}\n{problems}")
            raise
        finally:
            chromium.close()
    assert not problems
