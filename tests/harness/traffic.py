"""Loads that measure what clients see during a fault. They never retry a request."""

import asyncio
import json
import random
import resource
import threading
import time
from typing import NamedTuple

from .client import AUTHORIZATION, RawClient
from .load import FAILURES
from .process import STARTED


class Sample(NamedTuple):
    begin: float
    seconds: float
    error: str | None


class Traffic:
    """Repeats `request(client, rng)` until it is stopped, from `clients_each` threads per URL."""

    def __init__(self, urls, request, clients_each=2, think=0.05):
        self.request, self.think, self.samples, self.stopping = request, think, [], threading.Event()
        self.threads = [threading.Thread(target=self._run, args=(url,), daemon=True) for url in urls for _ in range(clients_each)]
        for thread in self.threads:
            thread.start()
        STARTED.append(self)

    def _run(self, url):
        client, rng = RawClient(url), random.Random()
        while not self.stopping.wait(self.think):
            begin, error = time.monotonic(), None
            try:
                self.request(client, rng)
            except Exception as failure:  # noqa: BLE001 - a bug in `request` must fail the test too
                error = str(failure) if isinstance(failure, FAILURES) else repr(failure)
            self.samples.append(Sample(begin, time.monotonic() - begin, error))
        client.close()

    def close(self):
        """Waits for the requests in flight."""
        self.stopping.set()
        for thread in self.threads:
            thread.join()
        if self in STARTED:
            STARTED.remove(self)

    def logs(self):
        return {}

    def errors(self):
        return [sample.error for sample in self.samples if sample.error]

    def longest(self):
        return max(sample.seconds for sample in self.samples)

    def p90(self, since):
        """Returns the 90th percentile of the requests that ended after the time `since`."""
        seconds = sorted(sample.seconds for sample in self.samples if sample.begin + sample.seconds >= since)
        return seconds[len(seconds) * 9 // 10]

    def report(self):
        return f"{len(self.errors())} of {len(self.samples)} requests failed, the longest took {self.longest():.2f} s"


class Flood:
    """Repeats one request on each of more connections than threads could serve."""

    def __init__(self, url, operation, requests):
        # Each connection needs a file descriptor.
        _, limit = resource.getrlimit(resource.RLIMIT_NOFILE)
        resource.setrlimit(resource.RLIMIT_NOFILE, (limit, limit))
        self.address, self.operation = url.removeprefix("http://"), operation
        self.sent, self.stopping = 0, threading.Event()
        self.thread = threading.Thread(target=lambda: asyncio.run(self._run(requests)), daemon=True)

    def start(self):
        self.thread.start()
        STARTED.append(self)

    async def _run(self, requests):
        # The connections open over two seconds, so that they do not overflow the listen queue.
        tasks = [asyncio.create_task(self._repeat(request, 2 * n / len(requests))) for n, request in enumerate(requests)]
        await asyncio.to_thread(self.stopping.wait)
        for task in tasks:
            task.cancel()

    async def _repeat(self, request, delay):
        body = json.dumps(request)
        headers = {
            "Host": self.address,
            "Content-Type": "application/x-amz-json-1.0",
            "Content-Length": len(body),
            "X-Amz-Target": f"DynamoDB_20120810.{self.operation}",
            "X-Amz-Date": "20260101T000000Z",
            "Authorization": AUTHORIZATION,
        }
        message = "\r\n".join(["POST / HTTP/1.1", *(f"{name}: {value}" for name, value in headers.items()), "", body]).encode()
        await asyncio.sleep(delay)
        reader, writer = await asyncio.open_connection(*self.address.split(":"))
        try:
            while True:
                writer.write(message)
                self.sent += 1
                # Without a pause, fast rejections would turn the flood into a test of the CPU.
                response, _ = await asyncio.gather(reader.read(1 << 16), asyncio.sleep(3))
                if not response:
                    return
        finally:
            writer.close()

    def close(self):
        self.stopping.set()
        self.thread.join()
        if self in STARTED:
            STARTED.remove(self)

    def logs(self):
        return {}
