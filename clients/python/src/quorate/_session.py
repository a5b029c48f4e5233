"""Requests to a group: the choice of a peer, retries, and idempotency keys."""

import contextlib
import dataclasses
import os
import ssl
import threading
from collections.abc import Callable, Iterable
from time import monotonic, time
from typing import TYPE_CHECKING, Any

import httpx

from ._encoding import load, query, seconds
from ._errors import (
    InvalidInputError,
    OutcomeUnknownError,
    QuorateError,
    SplitBrainError,
    UnavailableError,
    foreign,
    refusal,
)
from ._process import PerProcess
from ._runtime import Runtime

if TYPE_CHECKING:
    from ._keeper import Keeper

# The client asks all addresses at once.
_ADDRESSES = 64
# Reads and writes in progress. Each needs a connection, of which a peer accepts 1,024.
_CALLS = 32
_CONNECT_TIME = 2.0
# The least time between the starts of two attempts.
_PAUSE = 0.1
# How long the other peers are awaited once one has sent its status.
_SURVEY_GRACE = 0.5
# Bytes of a response, and of the changes that a watch holds back.
RESPONSE_BYTES = 64 << 20


class Stopwatch:
    """Measures the time since its creation, including any time for which the machine slept."""

    def __init__(self) -> None:
        self._monotonic, self._wall = monotonic(), time()

    def elapsed(self) -> float:
        # The monotonic clock may stop during a suspend, and the wall clock may be set back.
        return max(monotonic() - self._monotonic, time() - self._wall)


@dataclasses.dataclass
class Request:
    """A request, and what its attempts have revealed."""

    method: str
    path: str
    parameters: dict[str, Any] = dataclasses.field(default_factory=dict)
    content: bytes = b""
    headers: dict[str, str] = dataclasses.field(default_factory=dict)
    # How long a peer may take, if not a third of the client's timeout.
    attempt_time: float | None = None
    # How much longer a long poll or a stream may be silent.
    wait: float = 0
    is_stream: bool = False
    may_be_applied: bool = False
    # The time since the last attempt began.
    sent: Stopwatch = dataclasses.field(default_factory=Stopwatch)


@dataclasses.dataclass
class Reply:
    response: httpx.Response
    chunks: Any
    peer: httpx.URL
    content: bytes = b""
    _body: dict[str, Any] | None = None

    def json(self) -> dict[str, Any]:
        if self._body is None:
            self._body = load(self.content)
        return self._body


@dataclasses.dataclass
class _Registration:
    id: str
    last: int = 0
    # The sequence numbers of the writes in progress.
    open: set[int] = dataclasses.field(default_factory=set)


class _Local:
    """The state of a session that belongs to one process.

    With its parent's connections or idempotency keys, a child would get the results of another
    process's requests. A lock may have been held by a thread that the child lacks.
    """

    def __init__(self, runtime: Runtime) -> None:
        self.runtime = runtime
        self.keepers: set[Keeper] = set()
        self.mutex = threading.RLock()
        self.calls = runtime.semaphore(_CALLS)
        self.registering = runtime.semaphore(1)
        self.registration: _Registration | None = None


class Session:
    def __init__(
        self,
        runtime: Callable[[ssl.SSLContext], Runtime],
        addresses: str | Iterable[str],
        token: str | None,
        ca_file: str | os.PathLike[str] | None,
        timeout: float,
    ) -> None:
        listed = [addresses] if isinstance(addresses, str) else list(addresses)
        if not 1 <= len(listed) <= _ADDRESSES:
            raise InvalidInputError(f"there are {len(listed)} addresses; pass 1 to {_ADDRESSES}")
        self.peers = list(dict.fromkeys(map(_address, listed)))
        self.timeout = seconds("the timeout", timeout, 0.3, 600)
        self._headers = {} if token is None else {"authorization": _bearer(token)}
        tls = _tls(ca_file, any(peer.scheme == "https" for peer in self.peers))
        self._local = PerProcess(lambda: _Local(runtime(tls)))
        self._peer: httpx.URL | None = None
        self._genesis: str | None = None
        # When a call last ran out of time, and why.
        self._outage = (-1.0, "")
        self.is_closed = False

    @property
    def runtime(self) -> Runtime:
        return self._local.get().runtime

    @property
    def keepers(self) -> "set[Keeper]":
        return self._local.get().keepers

    @property
    def mutex(self) -> contextlib.AbstractContextManager[bool]:
        return self._local.get().mutex

    async def call(self, request: Request) -> Reply:
        """Runs a read, or a write under an idempotency key."""
        began = monotonic()
        async with self._local.get().calls:
            # Otherwise each queued call would add its own timeout to the wait of the others.
            if self._outage[0] > began:
                raise UnavailableError(self._outage[1])
            deadline = monotonic() + self.timeout
            try:
                if request.method == "GET":
                    return await self.send(request, deadline)
                reply = await self._write(request, deadline)
                # A success that cannot be read must not be reported as a write without effect.
                reply.json()
                return reply
            except QuorateError as error:
                if isinstance(error, UnavailableError):
                    self._outage = (monotonic(), str(error))
                if request.method != "GET" and (
                    request.may_be_applied or error.code == "answer_dropped"
                ):
                    message = f"the write may or may not have been applied: {error}"
                    raise OutcomeUnknownError(message, error.code) from None
                raise

    async def _write(self, request: Request, deadline: float) -> Reply:
        local = self._local.get()
        while True:
            client = local.registration or await self._register(deadline)
            with local.mutex:
                sequence = client.last = client.last + 1
                client.open.add(sequence)
                request.headers["quorate-request"] = f"{client.id}/{sequence}/{min(client.open)}"
            try:
                return await self.send(request, deadline)
            except QuorateError as error:
                if error.code != "client_expired":
                    raise
                if local.registration is client:
                    local.registration = None
                # Under a new key, a write that may have been applied could be applied twice.
                if request.may_be_applied or monotonic() >= deadline:
                    raise
            finally:
                with local.mutex:
                    client.open.discard(sequence)

    async def _register(self, deadline: float) -> _Registration:
        local = self._local.get()
        async with local.registering:
            if local.registration is None:
                if monotonic() >= deadline:
                    raise UnavailableError("no peer registered the client; run `quorate status`")
                reply = await self.send(Request("POST", "/v1/clients"), deadline)
                local.registration = _Registration(reply.json()["client"])
            return local.registration

    async def send(self, request: Request, deadline: float | None = None) -> Reply:
        """Repeats a request until a peer serves or refuses it, or `deadline` has passed."""
        if deadline is None:
            deadline = monotonic() + self.timeout + request.wait
        failed = None
        while True:
            if self.is_closed:
                raise InvalidInputError("the client is closed; create a new one")
            began, peer = monotonic(), self._peer
            try:
                # A concurrent request may have replaced the peer already.
                if peer is None or peer == failed:
                    peer = self._peer = await self._choose(failed)
                return await self.attempt(peer, request)
            except (UnavailableError, SplitBrainError) as error:
                if monotonic() >= deadline:
                    self.avoid(peer)
                    raise
                # After a failover, the peer that has the client's history may yet come back.
                if isinstance(error, SplitBrainError) and self._genesis is None:
                    raise
                failed = peer
            await self.pause(began)

    async def pause(self, began: float) -> None:
        await self.runtime.wait(self.runtime.event(), began + _PAUSE - monotonic())

    def avoid(self, peer: httpx.URL | None) -> None:
        """Makes the next request choose its peer anew, if it would go to `peer`."""
        if self._peer == peer:
            self._peer = None

    async def attempt(self, peer: httpx.URL, request: Request) -> Reply:
        """Sends a request once. An error status raises its error."""
        limit = request.attempt_time or self.timeout / 3
        target = f"{request.path}?{query(request.parameters)}timeout_ms={int(limit * 1000)}"
        before, request.may_be_applied, request.sent = request.may_be_applied, True, Stopwatch()
        try:
            # The peer's explanation of a timeout needs time to arrive.
            reply = await self._exchange(peer, target, request, limit * 1.25)
        except httpx.InvalidURL:
            request.may_be_applied = before
            raise InvalidInputError("the key is too long for a URL; use a shorter one") from None
        except (httpx.TransportError, ssl.SSLError) as error:
            if isinstance(error, (httpx.ConnectError, httpx.ConnectTimeout)):
                request.may_be_applied = before
            raise UnavailableError(_silence(peer, error)) from None
        response = reply.response
        status = response.status_code
        refused = None if status == 200 else refusal(status, reply.content)
        # A proxy may answer with a server error after it has forwarded the request.
        if refused and (400 <= status < 500 or (status in (503, 507) and refused.code)):
            request.may_be_applied = before
        genesis, slash, _ = response.headers.get("quorate-cursor", "").partition("/")
        if slash and self._genesis not in (None, genesis):
            await self.runtime.discard(response)
            raise SplitBrainError(_other_history(peer, genesis, self._genesis))
        if refused:
            raise refused
        if slash:
            self._genesis = genesis
        return reply

    async def _exchange(
        self, peer: httpx.URL, target: str, request: Request, limit: float
    ) -> Reply:
        times = {"connect": min(limit, _CONNECT_TIME), "write": limit, "read": limit + request.wait}
        if request.is_stream:
            times["read"] = limit
        outgoing = httpx.Request(
            request.method,
            f"{peer}{target}",
            headers=self._headers | request.headers,
            content=request.content,
            extensions={"timeout": times},
        )
        reply = Reply(*await self.runtime.open(outgoing), peer)
        if request.is_stream and reply.response.status_code == 200:
            # httpx looks this up again when the body is first read.
            times["read"] = request.wait
            return reply
        content = bytearray()
        try:
            while chunk := await self.runtime.read(reply.chunks):
                content += chunk
                if len(content) > RESPONSE_BYTES:
                    raise foreign(f"it is longer than {RESPONSE_BYTES} bytes")
        finally:
            await self.runtime.discard(reply.response)
        reply.content = bytes(content)
        return reply

    async def _choose(self, failed: httpx.URL | None) -> httpx.URL:
        """Returns the first of the best peers, and never chooses between two histories."""
        results = await self._survey(failed)
        statuses = {peer: it for peer, it in results.items() if isinstance(it, dict)}
        for peer, status in statuses.items():
            if self._can_replace(failed, peer, status):
                return peer
        if not statuses:
            raise UnavailableError("; ".join(map(str, results.values())) or "no peer responded")
        histories = {peer: it["genesis"] for peer, it in statuses.items() if it.get("genesis")}
        conflicts = {it["conflict"] for it in statuses.values() if it.get("conflict")}
        if conflicts or len(set(histories.values())) > 1:
            found = [f"{peer} has {genesis!r}" for peer, genesis in histories.items()]
            found += [f"a peer reports {genesis!r}" for genesis in conflicts]
            raise SplitBrainError(
                f"the peers belong to different histories: {', '.join(found)}; "
                "compare them with `quorate status`"
            )
        for peer, genesis in histories.items():
            self._genesis = self._genesis or genesis
            if genesis != self._genesis:
                raise SplitBrainError(_other_history(peer, genesis, self._genesis))
        return min(statuses, key=lambda it: (not _has_quorum(statuses[it]), it not in histories))

    def _can_replace(self, failed: httpx.URL | None, peer: httpx.URL, status: Any) -> bool:
        return (
            peer != failed
            and isinstance(status, dict)
            and self._genesis is not None
            and status.get("genesis") == self._genesis
            and not status.get("conflict")
            and _has_quorum(status)
        )

    async def _survey(self, failed: httpx.URL | None) -> dict[httpx.URL, dict[str, Any] | str]:
        """Asks all peers at once. Returns each one's status, or why it has sent none."""
        results: dict[httpx.URL, dict[str, Any] | str] = {}
        answered, decided = self.runtime.event(), self.runtime.event()
        began, limit = monotonic(), self.timeout / 3

        async def ask(peer: httpx.URL) -> None:
            try:
                reply = await self._exchange(peer, "/v1/status", Request("GET", ""), limit)
                # After a refusal, the caller's own request shows the cause.
                results[peer] = reply.json() if reply.response.status_code == 200 else {}
                answered.set()
            except (httpx.TransportError, ssl.SSLError, QuorateError) as error:
                results[peer] = _silence(peer, error)
            if len(results) == len(self.peers) or self._can_replace(failed, peer, results[peer]):
                answered.set()
                decided.set()

        for peer in self.peers:
            self.runtime.spawn(ask(peer))
        if await self.runtime.wait(answered, limit + _PAUSE):
            # On a slow link, the other peers need about as long as the first one.
            await self.runtime.wait(decided, max(_SURVEY_GRACE, monotonic() - began))
        return {peer: results[peer] for peer in self.peers if peer in results}

    async def close(self) -> None:
        try:
            await self.runtime.settle()
            keepers = list(self.keepers)
            for keeper in keepers:
                keeper.abandon("the client was closed")
            deadline = monotonic() + self.timeout
            for keeper in keepers:
                await self.runtime.wait(keeper.revoked, deadline - monotonic())
        finally:
            self.is_closed = True
            await self.runtime.close()


def _has_quorum(status: dict[str, Any]) -> bool:
    return bool(status.get("leader")) and not (status.get("standstill") or status.get("poisoned"))


def _silence(peer: httpx.URL, error: Exception) -> str:
    return f"{peer} did not respond: {str(error) or type(error).__name__}"


def _other_history(peer: httpx.URL, genesis: str, used: str | None) -> str:
    return (
        f"{peer} has the history {genesis!r}, but this client has used {used!r}; "
        "after a recovery or a restore, create a new client"
    )


def _address(address: str) -> httpx.URL:
    # The message must not repeat a password.
    if "@" in str(address):
        raise InvalidInputError("an address cannot contain a user or a password; pass `token`")
    with contextlib.suppress(httpx.InvalidURL, TypeError, ValueError):
        url = httpx.URL((address if "://" in address else f"http://{address}").rstrip("/"))
        is_bare = url.raw_path == b"/" and "#" not in address and "%" not in url.host
        has_port = url.port is None or 0 < url.port < 65536
        if url.scheme in ("http", "https") and url.host and is_bare and has_port:
            return url
    raise InvalidInputError(f"invalid address {address!r}; use http[s]://HOST:PORT")


def _bearer(token: str) -> str:
    if not (isinstance(token, str) and token and all("!" <= it <= "~" for it in token)):
        raise InvalidInputError("the token must be visible ASCII characters, without white space")
    return f"Bearer {token}"


def _tls(ca_file: str | os.PathLike[str] | None, is_used: bool) -> ssl.SSLContext:
    if ca_file is None:
        # Loading the system's roots takes tens of milliseconds.
        return ssl.create_default_context() if is_used else ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    # The file may hold the peer's own certificate in place of its issuer's.
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    try:
        context.load_verify_locations(ca_file)
    except OSError as error:
        message = f"cannot use the CA file {os.fspath(ca_file)!r}: {error}; pass a PEM file"
        raise InvalidInputError(message) from None
    return context
