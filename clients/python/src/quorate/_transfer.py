"""The rule for every request: an attempt times out on silence, never on its duration.

The peer has `Patience.response` to begin its response. After that, the bytes of the body postpone
the deadline, up to `Patience.silence` from now.

Socket buffers and proxies hide how far an upload has come. A large request therefore counts as
progressing while its peer answers probes. A response can also be lost on its way from a live peer,
so probes help only for as long as the upload would take at the least rate.
"""

import contextlib
import dataclasses
import math
import ssl
import threading
from collections.abc import Callable, Iterator
from time import monotonic
from typing import Any

import httpx

from ._errors import foreign
from ._events import Event
from ._runtime import Runtime

# Bytes of a request whose upload takes a noticeable time on a thin link: 2 s at the least rate.
LARGE_REQUEST = 8_000
# Bytes per second that are assumed of a link where its progress cannot be seen: 32 kbit/s.
_LEAST_RATE = 4_000
# Bytes per second below which a body counts as silent, so that single bytes hold no call for ever.
_TRICKLE_RATE = 100
# A page that every peer and `quorate proxy` serve by themselves, without a token or a quorum.
_PROBE_PATH = "/ui"
# The time after which an upload's peer is first probed. On a fast link, the upload has ended.
_FIRST_PROBE = 0.1
_PROBE_PAUSE = 1.0
# The longest round trip of a probe, which waits in the queues that the upload fills.
_ROUND_TRIP_MOST = 30.0


@dataclasses.dataclass
class Patience:
    """How long an attempt may be silent, and whether it has made progress."""

    # The limit for connecting, and for sending a small request.
    step: float
    # The limit for the head of the response.
    response: float
    # The limit for a transfer that has made progress.
    silence: float
    # The caller's own deadline, which also ends a transfer that makes progress.
    end: float = math.inf
    has_progressed: bool = False


class Transfers:
    """The exchanges of one runtime."""

    def __init__(self, runtime: Runtime) -> None:
        self._runtime = runtime
        self._mutex = threading.RLock()
        self._probers: dict[str, _Prober] = {}

    async def open(
        self, peer: str, request: httpx.Request, patience: Patience, is_stream: bool
    ) -> tuple[httpx.Response, Any]:
        """Sends a request. Returns the head of the response, and the chunks of its body."""
        timeouts: dict[str, float | None] = {"connect": patience.step}
        request.extensions["timeout"] = timeouts
        size = len(request.url.raw_path) + len(request.content)
        if size < LARGE_REQUEST or is_stream:
            timeouts.update(write=patience.step, read=patience.response)
            opened = await self._runtime.open(request, is_stream)
        else:
            upload = _Upload(size, patience)
            opened = await self._runtime.upload(
                request, lambda done: self._stalls(peer, upload, done)
            )
        # httpx looks this up again when the body is first read.
        timeouts["read"] = patience.silence
        return opened

    async def read(
        self, response: httpx.Response, chunks: Any, patience: Patience, most: int
    ) -> bytes:
        """Reads a body of at most `most` bytes, and closes the response."""
        content = bytearray()

        def append(chunk: bytes) -> None:
            content.extend(chunk)
            if len(content) > most:
                raise foreign(f"it is longer than {most} bytes")

        await self.consume(response, chunks, patience, append)
        return bytes(content)

    async def consume(
        self,
        response: httpx.Response,
        chunks: Any,
        patience: Patience,
        on_chunk: Callable[[bytes], None],
    ) -> None:
        """Passes on each chunk of a body, and closes the response."""
        deadline = monotonic() + patience.silence
        try:
            while chunk := await self._runtime.read(chunks):
                on_chunk(chunk)
                now = monotonic()
                deadline = min(deadline + len(chunk) / _TRICKLE_RATE, now + patience.silence)
                if now > min(deadline, patience.end):
                    raise httpx.ReadTimeout("its response is too slow")
                patience.has_progressed |= response.status_code == 200
        finally:
            await self._runtime.discard(response)

    async def _stalls(self, peer: str, upload: "_Upload", done: Event) -> bool:
        """Returns False once `done` is set, and True if the upload stalls before that."""
        runtime = self._runtime
        if await runtime.wait(done, _FIRST_PROBE):
            return False
        with self._probing(peer, upload):
            while (left := upload.deadline - monotonic()) > 0:
                if await runtime.wait(done, left):
                    return False
        return True

    @contextlib.contextmanager
    def _probing(self, peer: str, upload: "_Upload") -> Iterator[None]:
        with self._mutex:
            if (prober := self._probers.get(peer)) is None:
                prober = self._probers[peer] = _Prober(self._runtime, peer)
            prober.uploads.add(upload)
            if len(prober.uploads) == 1:
                self._runtime.spawn(prober.run(min(_PROBE_PAUSE, upload.patience.response / 4)))
        try:
            yield
        finally:
            with self._mutex:
                prober.uploads.discard(upload)
                if not prober.uploads:
                    del self._probers[peer]
                    prober.stopped.set()


class _Upload:
    """The deadline of a large request."""

    def __init__(self, size: int, patience: Patience) -> None:
        self.patience = patience
        self._heard = monotonic()
        self._earliest = self._heard + patience.response
        self._upload_time = size / _LEAST_RATE
        # The most uploads that have shared the link with this one.
        self._sharing = 1
        # A probe waits in the queues that the upload fills, so the first gets most of the silence.
        # The rest is for a failover if the peer hangs.
        self._expire_at(max(self._earliest, self._heard + patience.silence * 0.75))

    def on_probe_answered(self, uploads: int) -> None:
        now = monotonic()
        self._sharing = max(self._sharing, uploads)
        # The queues may still be growing, so the next round trip gets twice the last one.
        round_trip = min((now - self._heard) * 2, _ROUND_TRIP_MOST)
        self._heard = now
        self._expire_at(now + max(self.patience.silence, round_trip))
        self.patience.has_progressed = True

    def _expire_at(self, deadline: float) -> None:
        latest = self._earliest + self._upload_time * self._sharing
        self.deadline = min(deadline, latest, self.patience.end)


class _Prober:
    """Probes a peer while it has uploads. They share the probes, which take the same thin link."""

    def __init__(self, runtime: Runtime, peer: str) -> None:
        self._runtime, self._peer = runtime, peer
        self.uploads: set[_Upload] = set()
        self.stopped = Event()

    async def run(self, pause: float) -> None:
        while not self.stopped.is_set:
            if await self._runtime.exchange(self._is_alive()):
                uploads = self.uploads.copy()
                for upload in uploads:
                    upload.on_probe_answered(len(uploads))
            await self._runtime.wait(self.stopped, pause)

    async def _is_alive(self) -> bool:
        timeouts = dict.fromkeys(["connect", "write", "read"], _ROUND_TRIP_MOST)
        request = httpx.Request("HEAD", self._peer + _PROBE_PATH, extensions={"timeout": timeouts})
        try:
            response, chunks = await self._runtime.open(request, False)
            # Only a response that was read to its end leaves its connection open.
            await self._runtime.read(chunks)
        except (httpx.TransportError, ssl.SSLError):
            return False
        # A reverse proxy reports with a server error that its peer is gone.
        return response.status_code < 500
