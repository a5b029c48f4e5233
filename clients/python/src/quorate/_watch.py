"""Watches: streams of server-sent events that resume on another peer."""

import base64
import collections
import contextlib
import dataclasses
import ssl
import threading
from time import monotonic
from typing import Any

import httpx

from ._calls import M, Resource, method
from ._encoding import Item, load, record
from ._errors import (
    CursorExpiredError,
    InvalidInputError,
    QuorateError,
    UnavailableError,
    foreign,
    refusal,
)
from ._process import PerProcess, process
from ._runtime import Runtime, interrupt
from ._session import RESPONSE_BYTES, Reply, Request, Session

# The silence after which a connection counts as lost. A peer sends something every 10 to 11 s.
_SILENCE = 15.0
# The reasons of an `end` event after which a new connection continues, or gets the right error.
_RESUMED = (
    "no_quorum",
    "out_of_contact",
    "stopping",
    "poisoned",
    "too_slow",
    "gone",
    "unauthorized",
)
_KV_TYPES = {"put": "put", "delete": "remove", "delete_range": "remove_range"}


@dataclasses.dataclass(frozen=True, kw_only=True)
class Change(Item):
    """A change. `type` is `put`, `remove` or another type of the HTTP API, or else `reset`.

    After `reset`, the peer has installed a snapshot. The changes that follow are the difference to
    it, so writes that were overwritten in the meantime are not reported.
    """

    type: str
    index: int | None = None
    size: int | None = None
    end: Any = None
    expired: bool = False


class Watch(Resource[M]):
    """An iterator over changes, with no gap and no duplicate. Cancel-safe.

    A step outlasts any outage. It raises `CursorExpiredError` if no peer has the next changes, or
    if the watch resumes at a peer with other types for the collection, as after a deployment.
    """

    def __init__(
        self, session: Session, path: str, prefix: str | bytes | None, after: str | None
    ) -> None:
        super().__init__(session)
        self._path, self._prefix, self._cursor = path, prefix or None, after
        self._representation: str | None = None
        self._reply: Reply | None = None
        # The runtime of the process and the event loop that `_reply` belongs to.
        self._owner: Runtime | None = None
        self._process = process()
        self._connected = 0.0
        self._is_closed = False
        self._reading = PerProcess(threading.Lock)
        self._buffer = bytearray()
        # The changes that no id has confirmed yet, and the size of their events.
        self._held: list[Change] = []
        self._held_bytes = 0
        # The confirmed changes that are not returned yet, and the id that has confirmed them.
        self._ready: collections.deque[Change] = collections.deque()
        self._ready_cursor = after

    @property
    def cursor(self) -> str:
        """The position up to which all changes were returned. Pass it to `watch` as `after`."""
        return self._cursor or ""

    @property
    def representation(self) -> str | None:
        """Identifies the JSON of a collection's types. None for `kv`, and before release 0.1.6.

        Save it with `cursor`, and read the items again if a later watch has another.
        """
        return self._representation

    @method
    async def close(self) -> None:
        """Ends the iteration, also in another thread or task that waits for a change."""
        await self._exit(None)

    async def _exit(self, error: BaseException | None) -> None:
        self._is_closed = True
        if not self._reading.get().locked():
            await self._disconnect()
        elif (reply := self._reply) and self._process == process():
            interrupt(reply.response)

    def __iter__(self) -> "Watch[M]":
        return self

    def __next__(self) -> Change:
        self._expect(is_async=False)
        change = self._session.kind.run(self._next())
        if not isinstance(change, Change):
            raise StopIteration
        return change

    def __aiter__(self) -> "Watch[M]":
        return self

    async def __anext__(self) -> Change:
        self._expect(is_async=True)
        if (change := await self._next()) is None:
            raise StopAsyncIteration
        return change

    async def _open(self) -> "Watch[M]":
        await self._connect()
        # Once its body is being read, httpx closes the connection of a watch that is dropped.
        await self._receive()
        return self

    async def _next(self) -> Change | None:
        if not self._reading.get().acquire(blocking=False):
            raise InvalidInputError("the watch already has a reader; open one watch for each")
        try:
            if self._owner is not self._session.runtime:
                self._reply = None
            while not (self._is_closed or self._session.is_closed):
                if self._ready:
                    if len(self._ready) == 1:
                        self._cursor = self._ready_cursor
                    return self._ready.popleft()
                if self._reply is None:
                    await self._resume()
                elif not await self._take_event():
                    await self._receive()
            await self._disconnect()
            return None
        finally:
            self._reading.get().release()

    async def _resume(self) -> None:
        await self._session.pause(self._connected)
        try:
            await self._connect()
        except UnavailableError:
            pass
        except QuorateError:
            if not (self._is_closed or self._session.is_closed):
                raise

    async def _connect(self) -> None:
        self._connected = monotonic()
        parameters = {"prefix": self._prefix, "from": self._cursor}
        request = Request("GET", self._path, parameters, silence=_SILENCE)
        request.headers["quorate-events"] = "delete_range"
        request.is_abandoned = lambda: self._is_closed
        self._owner, self._process = self._session.runtime, process()
        try:
            self._reply = await self._session.send(request)
        except CursorExpiredError:
            # A peer that has installed a snapshot lacks changes that another may still have.
            deadline = monotonic() + self._session.timeout
            for peer in self._session.peers:
                with contextlib.suppress(QuorateError):
                    self._reply = await self._session.attempt(peer, request, deadline)
                    break
            else:
                raise
        self._buffer, self._held, self._held_bytes = bytearray(), [], 0
        peer, headers = self._reply.peer, self._reply.response.headers
        found = headers.get("quorate-representation")
        self._representation = self._representation or found
        if found and found != self._representation:
            await self._disconnect()
            raise CursorExpiredError(
                f"{peer} has other types for the collection, as after a deployment; "
                "open a new watch, and read the state again",
                "gone",
            )
        self._cursor = self._cursor or headers.get("quorate-cursor")
        if self._cursor is None:
            await self._disconnect()
            raise foreign("it has no cursor")

    async def _disconnect(self) -> None:
        reply, self._reply = self._reply, None
        if reply and self._owner is self._session.runtime:
            await self._session.runtime.discard(reply.response)

    async def _receive(self) -> None:
        if (reply := self._reply) is None:
            return
        chunk = b""
        try:
            chunk = await self._session.runtime.read(reply.chunks)
        except (httpx.TransportError, ssl.SSLError) as error:
            if not self._is_closed:
                self._session.avoid(reply.peer, f"a watch broke off: {error!r}")
        finally:
            # httpx cannot continue a read that was cancelled, so the next step reconnects.
            if not chunk:
                await self._disconnect()
        self._buffer += chunk
        if len(self._buffer) + self._held_bytes > RESPONSE_BYTES:
            await self._disconnect()
            raise CursorExpiredError(
                f"the changes at the next cursor exceed {RESPONSE_BYTES} bytes; "
                "open a new watch, and read the state again"
            )

    async def _take_event(self) -> bool:
        """Handles the first event in the buffer. Returns False if it is incomplete."""
        size = self._buffer.find(b"\n\n")
        if size < 0:
            return False
        lines = (line.partition(b":") for line in bytes(self._buffer[:size]).split(b"\n"))
        fields = {name: value.strip() for name, _, value in lines}
        del self._buffer[: size + 2]
        event, data = fields.get(b"event", b"").decode(), fields.get(b"data", b"")
        if event == "end":
            await self._end(data)
            return True
        if change := _change(event, data):
            self._held.append(change)
            self._held_bytes += size
        if cursor := fields.get(b"id"):
            self._ready.extend(self._held)
            self._held, self._held_bytes, self._ready_cursor = [], 0, cursor.decode()
            if not self._ready:
                self._cursor = self._ready_cursor
        return True

    async def _end(self, data: bytes) -> None:
        error = refusal(500, data)
        if self._reply and error.code != "too_slow":
            self._session.avoid(self._reply.peer, error)
        await self._disconnect()
        if error.code not in _RESUMED:
            raise error
        self._session.warnings.log("a peer has ended a watch, which resumes: %s", error)


def _change(event: str, data: bytes) -> Change | None:
    if event == "change":
        return record(Change, load(data))
    if event == "reset":
        return Change(type="reset")
    if event not in _KV_TYPES:
        return None
    fields = load(data)
    return Change(
        type=_KV_TYPES[event],
        key=kv_key(fields, "start" if event == "delete_range" else "key"),
        value=None if fields.get("value") is None else base64.b64decode(fields["value"]),
        end=kv_key(fields, "end"),
        size=fields.get("count"),
        expired=bool(fields.get("expired")),
    )


def kv_key(fields: dict[str, Any], name: str) -> bytes | None:
    """Returns a key of the `/v1/kv` routes, which is text or else base64."""
    if fields.get(name) is not None:
        return str(fields[name]).encode()
    encoded = fields.get(f"{name}_base64")
    return None if encoded is None else base64.b64decode(encoded)
