"""A thin link to a peer: a TCP relay whose connections share one rate in each direction."""

import asyncio
import contextlib
import time

# Bytes per second: 720 kbit/s.
RATE = 90_000
CHUNK = 8192


class Direction:
    """Carries the chunks of all connections in turn."""

    def __init__(self) -> None:
        self._free = 0.0

    async def carry(self, source: asyncio.StreamReader, sink: asyncio.StreamWriter) -> None:
        with contextlib.closing(sink), contextlib.suppress(ConnectionError):
            while chunk := await source.read(CHUNK):
                self._free = max(self._free, time.monotonic()) + len(chunk) / RATE
                await asyncio.sleep(self._free - time.monotonic())
                sink.write(chunk)
                await sink.drain()


async def thin_link(port: int) -> asyncio.Server:
    """Starts a relay to a port of this machine. The caller closes it."""
    up, down = Direction(), Direction()

    async def relay(requests: asyncio.StreamReader, to_client: asyncio.StreamWriter) -> None:
        responses, to_peer = await asyncio.open_connection("127.0.0.1", port)
        # Python 3.11 logs a handler that is cancelled at the end of the run.
        with contextlib.suppress(asyncio.CancelledError):
            await asyncio.gather(up.carry(requests, to_peer), down.carry(responses, to_client))

    return await asyncio.start_server(relay, "127.0.0.1", 0)
