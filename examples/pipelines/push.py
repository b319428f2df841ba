"""Receives the webhook of a pipeline, and pushes each change to WebSocket clients.

    pip install aiohttp
    python3 examples/pipelines/push.py

A client connects to ws://127.0.0.1:8090/riders/NAME, and receives the changes of that rider's
bookings. The example authenticates neither the pipeline nor the clients.
"""

import asyncio
import sys
from collections import defaultdict

from aiohttp import web

SEND_SECONDS = 1
sockets = defaultdict(set)


async def subscribe(request):
    rider, socket = request.match_info["rider"], web.WebSocketResponse(heartbeat=30)
    await socket.prepare(request)
    sockets[rider].add(socket)
    try:
        async for _ in socket:
            pass
    finally:
        sockets[rider].discard(socket)
        if not sockets[rider]:
            del sockets[rider]
    return socket


async def push(socket, record):
    try:
        await asyncio.wait_for(socket.send_json(record), SEND_SECONDS)
    except (ConnectionError, asyncio.TimeoutError):
        # A slow client must not stop the pipeline. It reads the table when it reconnects.
        await socket.close(drain=False)


async def receive(request):
    for record in (await request.json())["Records"]:
        rider = record["dynamodb"]["Keys"]["rider"]["S"]
        await asyncio.gather(*(push(socket, record) for socket in sockets.get(rider, ())))
    return web.Response()


app = web.Application(client_max_size=8 << 20)
app.add_routes([web.get("/riders/{rider}", subscribe), web.post("/changes", receive)])
web.run_app(app, host="127.0.0.1", port=int(sys.argv[1]) if sys.argv[1:] else 8090)
