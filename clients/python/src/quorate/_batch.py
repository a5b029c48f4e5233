"""Concurrent attempts on one peer that share a `POST /v1/batch`.

An attempt is sent at once while fewer than two others are in progress. Otherwise it joins a batch,
which leaves once fewer than two requests are open, or after `_WAIT`. So neither a hung request nor
a long round trip delays others for longer.

This happens below the retries: each attempt gets its own result, as if it had been sent alone.
"""

import contextlib
import dataclasses
import math
import re
import ssl
import threading
from collections.abc import Iterator
from time import monotonic

import httpx

from ._errors import QuorateError, foreign, refusal
from ._events import Event
from ._runtime import Runtime, Tasks
from ._transfer import Patience, Transfers

# With two open requests, the peer works on one while the client prepares the other.
_SLOTS = 2
# How long an open request can hold a batch back: several commits on a local network.
_WAIT = 0.02
# How long a peer gets no batch after one has failed: the retries of a default call.
_PAUSE = 10.0
# The limits of a peer.
_OPERATIONS = 256
_BYTES = 128 << 10
# Bytes of one response: the largest value with every byte escaped, plus a margin.
_MESSAGE_BYTES = 16 << 20
# The status of an operation that has changed nothing, and needs a request of its own.
_SEND_ALONE = 421

# The routes that neither wait, stream, list nor run a procedure.
BATCHABLE = re.compile(
    r"/v1/(kv/|txn$|collections/(transaction$|[^/]+/[^/]+/(?!(watch|list|claim|available)$)))"
)
_START = re.compile(rb"(\d{1,3}) (\d{3}) (\d{1,9})\n")
_HEADERS = re.compile(rb"\n(quorate-cursor|retry-after): (.*)")


class Operation:
    """One attempt. If it ends with neither a response nor an error, it must be sent alone."""

    def __init__(self, method: str, target: str, headers: dict[str, str], content: bytes) -> None:
        lines = "".join(f"{name}: {value}\n" for name, value in headers.items())
        self.message = f"{method} {target} {len(content)}\n{lines}\n".encode() + content + b"\n"
        self.ended = Event()
        self.response: httpx.Response | None = None
        self.error: Exception | None = None


@dataclasses.dataclass
class _Batch:
    patience: Patience
    operations: list[Operation] = dataclasses.field(default_factory=list)
    size: int = 0
    may_leave: Event = dataclasses.field(default_factory=Event)
    # The part of the response that is not a whole message yet.
    received: bytearray = dataclasses.field(default_factory=bytearray)

    def has_room(self, operation: Operation) -> bool:
        return len(self.operations) < _OPERATIONS and self.size + len(operation.message) <= _BYTES

    def waiting(self) -> list[Operation]:
        return [operation for operation in self.operations if not operation.ended.is_set]


class Batcher:
    """The reads, or the writes, of one runtime at one peer."""

    def __init__(
        self, runtime: Runtime, transfers: Transfers, peer: str, headers: dict[str, str]
    ) -> None:
        self._runtime = runtime
        self._transfers = transfers
        self._peer = peer
        self._headers = headers | {"content-type": "application/octet-stream"}
        # The garbage collector can end an abandoned call while its thread holds this lock.
        self._mutex = threading.RLock()
        self._open_requests = 0
        # The operations whose callers have not continued yet. Without them, the first callers to
        # continue after a batch would each send a request of their own.
        self._operations: set[Operation] = set()
        self._next: _Batch | None = None
        self._paused_until = -math.inf
        self._served_at = -math.inf

    @property
    def is_paused(self) -> bool:
        return monotonic() < self._paused_until

    def is_busy(self) -> bool:
        """Returns whether an attempt should join a batch."""
        return not self.is_paused and self._open_requests + len(self._operations) >= _SLOTS

    @contextlib.contextmanager
    def slot(self) -> Iterator[None]:
        """Counts a request as open."""
        with self._mutex:
            self._open_requests += 1
        try:
            yield
        finally:
            with self._mutex:
                self._open_requests -= 1
                if self._next and self._open_requests < _SLOTS:
                    self._next.may_leave.set()

    async def send(
        self, operation: Operation, patience: Patience, step: float
    ) -> httpx.Response | None:
        """Returns the response, or None if the operation needs a request of its own.

        `step` is the time of a usual attempt, which is also that of a batch.
        """
        try:
            self._operations.add(operation)
            with self._mutex:
                batch = self._next
                if batch is None or not batch.has_room(operation):
                    try:
                        batch = self._start(step)
                    except RuntimeError:
                        # The interpreter can start no further thread.
                        return None
                batch.operations.append(operation)
                batch.size += len(operation.message)
            timeout = patience.response if patience.response < step else math.inf
            if not await self._runtime.wait(operation.ended, timeout):
                raise httpx.ReadTimeout("timed out")
        finally:
            # An operation that is cancelled before its batch leaves is never sent.
            operation.ended.set()
            self._operations.discard(operation)
        if operation.error:
            patience.has_progressed = batch.patience.has_progressed
            raise operation.error
        return operation.response

    def _start(self, step: float) -> _Batch:
        # The batch gets no longer silence, so a hung peer is left as soon as without a batch.
        batch = _Batch(Patience(step, step, step))
        if isinstance(self._runtime, Tasks):
            # A task that is cancelled before its first step runs no `finally`.
            task = self._runtime.spawn(self._dispatch(batch))
            task.add_done_callback(lambda _: self._end(batch, httpx.ConnectError("cancelled")))
        else:
            self._runtime.spawn(self._dispatch(batch))
        if self._next:
            self._next.may_leave.set()
        self._next = batch
        if self._open_requests < _SLOTS:
            batch.may_leave.set()
        return batch

    async def _dispatch(self, batch: _Batch) -> None:
        failure: Exception | None = httpx.ConnectError("cancelled")
        try:
            await self._runtime.wait(batch.may_leave, _WAIT)
            with self.slot():
                batch.operations = self._seal(batch)
                if len(batch.operations) > 1:
                    failure = httpx.ReadError("cancelled")
                    await self._runtime.exchange(self._exchange(batch))
            failure = None
        except (httpx.TransportError, ssl.SSLError) as error:
            failure = error
        except QuorateError as error:
            failure = httpx.ReadError(str(error))
        finally:
            # The peer may run an older release, or a proxy may block the route in any way.
            # A loss on a route that has just worked is neither.
            is_trusted = failure is not None and monotonic() < self._served_at + _PAUSE
            if len(batch.operations) > 1 and batch.waiting() and not is_trusted:
                self._pause()
            self._end(batch, failure)

    def _pause(self) -> None:
        self._paused_until = monotonic() + _PAUSE

    def _seal(self, batch: _Batch) -> list[Operation]:
        """Lets no further operation join, and returns those that wait."""
        with self._mutex:
            if self._next is batch:
                self._next = None
            return batch.waiting()

    def _end(self, batch: _Batch, failure: Exception | None) -> None:
        for operation in self._seal(batch):
            # Threads must not raise one exception, because it holds its traceback.
            operation.error = type(failure)(*failure.args) if failure else None
            operation.ended.set()

    async def _exchange(self, batch: _Batch) -> None:
        """Sends the batch. Raises if an operation without a response may have been applied."""
        content = b"".join(operation.message for operation in batch.operations)
        url = f"{self._peer}/v1/batch"
        request = httpx.Request("POST", url, headers=self._headers, content=content)
        response, chunks = await self._transfers.open(self._peer, request, batch.patience, False)
        status = response.status_code
        if status == 200:
            await self._transfers.consume(
                response, chunks, batch.patience, lambda chunk: self._receive(batch, chunk)
            )
        else:
            content = await self._transfers.read(response, chunks, batch.patience, _MESSAGE_BYTES)
            # Single requests would only add to the load of a busy peer.
            pause = response.headers.get("retry-after", "")
            is_declined = status == 503 and refusal(status, content).code
            if is_declined or (status in (429, 503) and pause):
                headers = {"retry-after": pause}
                for operation in batch.waiting():
                    operation.response = httpx.Response(status, headers=headers, content=content)
                    operation.ended.set()
            # A proxy may answer with a server error after it has forwarded the request.
            if 400 <= status < 500 or is_declined:
                return
        if batch.waiting():
            raise foreign(f"it has the status {status}, and lacks an operation of the batch")
        self._served_at = monotonic()

    def _receive(self, batch: _Batch, chunk: bytes) -> None:
        """Passes on each message that `chunk` completes."""
        received = batch.received
        received += chunk
        while (head_end := received.find(b"\n\n")) >= 0:
            head = bytes(received[: head_end + 2])
            start = _START.match(head)
            if not start or int(start[1]) >= len(batch.operations):
                raise foreign("it answers no operation of the batch")
            index, status, length = map(int, start.groups())
            end = len(head) + length
            if len(received) <= end:
                break
            operation = batch.operations[index]
            if status == _SEND_ALONE:
                # Further large values would each take two requests.
                self._pause()
            else:
                content = bytes(received[len(head) : end])
                headers = _HEADERS.findall(head)
                operation.response = httpx.Response(status, headers=headers, content=content)
            operation.ended.set()
            del received[: end + 1]
        if len(received) > _MESSAGE_BYTES:
            raise foreign(f"it is longer than {_MESSAGE_BYTES} bytes")
