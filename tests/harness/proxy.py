"""A TCP proxy that stands in for a wide-area link with a load balancer at its far end."""

import asyncio
import itertools
import math
import threading

from .process import STARTED

#: The chunks that one direction of a connection may hold. With 64 KiB each, this is its window.
CHUNKS_MAX = 256
CHUNK_BYTES = 64 << 10


class Proxy:
    """Listens on `address`, and forwards each connection to one of the addresses of `targets()`.

    Data arrives `delay` seconds late in each direction. While the link is cut, connections stay
    open and nothing passes. Their data arrives when the link heals, as TCP would retransmit it.
    `bytes_per_second` limits each direction of each connection.
    """

    def __init__(self, targets, delay):
        self.targets, self.delay, self.turns = targets, delay, itertools.count()
        self.loop = asyncio.new_event_loop()
        self.thread = threading.Thread(target=self.loop.run_forever, daemon=True)
        self.thread.start()
        self.tasks = set()
        self.bytes_per_second = math.inf
        self.is_up = asyncio.Event()
        self.heal()
        self.server = self._run(asyncio.start_server(self._serve, "127.0.0.1", 0))
        self.address = f"127.0.0.1:{self.server.sockets[0].getsockname()[1]}"
        STARTED.append(self)

    def cut(self):
        self._run(self._call(self.is_up.clear))

    def heal(self):
        self._run(self._call(self.is_up.set))

    def close(self):
        self._run(self._stop())
        self.loop.call_soon_threadsafe(self.loop.stop)
        self.thread.join()
        self.loop.close()
        STARTED.remove(self)

    def logs(self):
        return {}

    def _run(self, coroutine):
        return asyncio.run_coroutine_threadsafe(coroutine, self.loop).result()

    async def _call(self, function):
        function()

    async def _stop(self):
        self.server.close()
        for task in self.tasks:
            task.cancel()
        await asyncio.gather(*self.tasks, return_exceptions=True)

    async def _connect(self):
        """Connects to the next target that is listening. Returns None if there is none."""
        targets = self.targets()
        for _ in targets:
            host, port = targets[next(self.turns) % len(targets)].rsplit(":", 1)
            try:
                return await asyncio.open_connection(host, int(port))
            except OSError:
                continue
        return None

    async def _serve(self, reader, writer):
        task, writers, parts = asyncio.current_task(), [writer], []
        self.tasks.add(task)
        try:
            await self.is_up.wait()
            if far := await self._connect():
                writers.append(far[1])
                up, down = asyncio.Queue(CHUNKS_MAX), asyncio.Queue(CHUNKS_MAX)
                senders = [asyncio.create_task(self._send(*pair)) for pair in ((up, far[1]), (down, writer))]
                parts = senders + [asyncio.create_task(self._receive(*pair)) for pair in ((reader, up), (far[0], down))]
                await asyncio.wait(senders, return_when=asyncio.FIRST_COMPLETED)
        except asyncio.CancelledError:
            # The proxy is closing. asyncio would log a handler that ends as cancelled.
            pass
        finally:
            for part in parts:
                part.cancel()
            for stream in writers:
                stream.close()
            await asyncio.gather(*parts, return_exceptions=True)
            self.tasks.discard(task)

    async def _receive(self, reader, queue):
        """Queues each chunk with the time at which it is due. An empty chunk marks the end."""
        chunk = True
        while chunk:
            try:
                chunk = await reader.read(CHUNK_BYTES)
            except OSError:
                chunk = b""
            await queue.put((self.loop.time() + self.delay, chunk))

    async def _send(self, queue, writer):
        while True:
            due, chunk = await queue.get()
            await asyncio.sleep(due - self.loop.time())
            await self.is_up.wait()
            if not chunk:
                return
            await asyncio.sleep(len(chunk) / self.bytes_per_second)
            writer.write(chunk)
            await writer.drain()
