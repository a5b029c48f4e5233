"""Requests to a group: failover, retries, deadlines and idempotency keys."""

import asyncio
import contextlib
import dataclasses
import math
import os
import secrets
import ssl
import threading
from collections.abc import Callable, Iterable
from time import monotonic
from typing import TYPE_CHECKING, Any
from urllib.parse import quote

import httpx

from ._backoff import HOLD_MOST, PAUSE, Backoff
from ._batch import BATCHABLE, Batcher, Operation
from ._clock import Stopwatch
from ._encoding import dump, duration, load, query, seconds
from ._errors import (
    DECIDED,
    InvalidInputError,
    OutcomeUnknownError,
    QuorateError,
    SplitBrainError,
    UnavailableError,
    closed,
    refusal,
)
from ._escaping import PROBE, escape
from ._events import Event, Turns
from ._log import LOG, Warnings
from ._options import base_urls, bearer, tls_context
from ._process import PerProcess
from ._runtime import Runtime
from ._survey import Status, Survey
from ._transfer import LARGE_REQUEST, Patience, Transfers

if TYPE_CHECKING:
    from ._keeper import Keeper

# The refusals of a request that only a peer with another version of the program can serve.
_OTHER_VERSION = ("no_such_procedure", "outdated_peer")
# Reads and writes in progress. Each needs a connection, of which a small peer accepts 1,024.
_CALLS = 32
# Further calls that can share requests. Each needs a connection only if its batch fails.
_BATCHED_CALLS = 128
# The sequence numbers that a group accepts from one registration, from its lowest open one on.
_KEY_WINDOW = 4096
# Bytes of results after which they are acknowledged. A group has room for 2,000 times this.
_ACKNOWLEDGE_BYTES = 16 << 10
# The pause after an acknowledgement, so that a busy client adds few entries to the log.
_ACKNOWLEDGE_PAUSE = 0.05
# The part of an attempt's time that the peer gets. Its explanation of a timeout needs the rest.
_PEER_SHARE = 0.8
# How long a step may last beyond its deadline. With less, a write's outcome would often be unknown.
OVERTIME = 1.0
# Bytes of a response, and of the changes that a watch holds back.
RESPONSE_BYTES = 64 << 20


@dataclasses.dataclass(slots=True, eq=False)
class Request:
    """A request, and what its attempts have revealed."""

    method: str
    path: str
    parameters: dict[str, Any] = dataclasses.field(default_factory=dict)
    content: bytes = b""
    headers: dict[str, str] = dataclasses.field(default_factory=dict)
    # How long a peer may take, if not a third of the client's timeout.
    attempt_time: float | None = None
    # The longest `Retry-After` that counts in full.
    longest_hold: float = HOLD_MOST
    # The longest time for which a long poll asks the peer to wait.
    wait: float = 0
    # How long the response may be silent, if it is a stream.
    silence: float | None = None
    # Whether the caller no longer wants another attempt.
    is_abandoned: Callable[[], bool] | None = None
    # The caller's own deadline, which also ends a transfer that makes progress.
    until: float = math.inf
    # The registration of a write's idempotency key.
    client: "_Registration | None" = None
    may_be_applied: bool = False
    # Whether the transfer of the last attempt has made progress.
    has_progressed: bool = False
    # The pauses of `Session.send`. A request in a backlog has none yet.
    backoff: Backoff | None = None
    # The time since the last attempt began. The first attempt sets it.
    sent: Stopwatch = dataclasses.field(init=False, repr=False)


@dataclasses.dataclass
class Reply:
    response: httpx.Response
    chunks: Any
    peer: str
    content: bytes = b""
    _body: dict[str, Any] | None = None

    def json(self) -> dict[str, Any]:
        if self._body is None:
            self._body = load(self.content)
        return self._body

    def lacks_route(self) -> bool:
        status = self.response.status_code
        return status == 404 and refusal(status, self.content).code == "no_such_address"


@dataclasses.dataclass
class _Registration:
    id: str
    last: int = 0
    # The sequence numbers of the writes in progress.
    open: set[int] = dataclasses.field(default_factory=set)
    # The bytes of responses since the last acknowledgement, or None if no write has ended.
    unacknowledged: int | None = None


class _PerLoop:
    """The state of a session that belongs to one event loop, or to all threads of a `Client`.

    A loop can stop at any time, so a call must not wait for the work of another loop.
    """

    def __init__(self, runtime: Runtime) -> None:
        self.runtime, self.transfers = runtime, Transfers(runtime)
        self.calls, self.registering = Turns(_CALLS), Turns(1)
        self.batched_calls = Turns(_BATCHED_CALLS)
        # By peer, and by whether they read: a read must not wait for the fsync of a write.
        self.batchers: dict[tuple[str, bool], Batcher] = {}
        self.survey: Survey | None = None
        # For each registration whose acknowledgements are being sent, whether another is due.
        self.acknowledging: dict[str, bool] = {}


class _Local:
    """The state of a session that belongs to one process.

    With its parent's connections or idempotency keys, a child would get the results of another
    process's requests. A lock may have been held by a thread that the child lacks.
    """

    def __init__(self) -> None:
        self.loops: dict[asyncio.AbstractEventLoop | None, _PerLoop] = {}
        self.keepers: set[Keeper] = set()
        self.mutex = threading.RLock()
        self.registration: _Registration | None = None
        # Registrations whose window a slow write has used up, until they are released.
        self.retired: list[_Registration] = []


class Session:
    def __init__(
        self,
        kind: type[Runtime],
        addresses: str | Iterable[str],
        token: str | None,
        ca_file: str | os.PathLike[str] | None,
        timeout: float,
    ) -> None:
        self.kind, self.peers = kind, base_urls(addresses)
        self.timeout = seconds("the timeout", timeout, 0.3, 600)
        self.warnings = Warnings()
        self._headers = {} if token is None else {"authorization": bearer(token)}
        self._tls = tls_context(ca_file, any(it.startswith("https:") for it in self.peers))
        self._local = PerProcess(_Local)
        self._peer: str | None = None
        # The peer that was left last, and its failure. A cancellation has none.
        self._failed: str | None = None
        self._failure: object = None
        self._genesis: str | None = None
        # The peers whose last request with an escaped path has succeeded.
        self._escaping: set[str] = set()
        # When a call last ran out of time, and why.
        self._outage = (-1.0, "")
        # A closing client starts no call, but still revokes its leases.
        self._is_closing = False
        self.is_closed = False

    @property
    def _loop(self) -> _PerLoop:
        local, loop = self._local.get(), self.kind.loop()
        with local.mutex:
            if loop not in local.loops:
                local.loops = {it: s for it, s in local.loops.items() if it and not it.is_closed()}
                local.loops[loop] = _PerLoop(self.kind(self._tls))
            return local.loops[loop]

    @property
    def runtime(self) -> Runtime:
        return self._loop.runtime

    @property
    def keepers(self) -> "set[Keeper]":
        return self._local.get().keepers

    @property
    def mutex(self) -> contextlib.AbstractContextManager[bool]:
        return self._local.get().mutex

    def check_open(self) -> None:
        if self._is_closing:
            raise closed()

    async def call(self, request: Request, until: float = math.inf) -> Reply:
        """Runs a read, or a write under an idempotency key, for the timeout or up to `until`."""
        began = monotonic()
        batcher = self._batcher(self._peer or self._failed or self.peers[0], request)
        calls = self._loop.batched_calls if batcher else self._loop.calls
        turn = calls.join()
        try:
            await self._wait_for(turn, until)
            # Otherwise each queued call would add its own timeout to the wait of the others.
            if self._outage[0] > began:
                raise UnavailableError(self._outage[1])
            return await self._call(request, until)
        finally:
            calls.leave(turn)

    async def _wait_for(self, turn: Event, deadline: float) -> None:
        if not (turn.is_set or await self.runtime.wait(turn, _left(deadline))):
            raise UnavailableError("the call timed out behind earlier calls; run `quorate status`")
        self.check_open()

    async def _call(self, request: Request, until: float) -> Reply:
        deadline = min(until, monotonic() + self.timeout)
        try:
            if request.method == "GET":
                return await self.send(request, deadline)
            reply = await self._write(request, deadline)
            # A success that cannot be read must not be reported as a write without effect.
            reply.json()
            return reply
        except QuorateError as error:
            is_outage = isinstance(error, UnavailableError) and error.code not in _OTHER_VERSION
            if is_outage and deadline < until:
                self._outage = (monotonic(), str(error))
            is_in_doubt = request.may_be_applied or error.code == "answer_dropped"
            if request.method != "GET" and is_in_doubt and error.code not in DECIDED:
                message = (
                    "the write may or may not have been applied: "
                    f"only its last attempt ended as follows: {error}"
                )
                raise OutcomeUnknownError(message, error.code) from None
            raise

    async def _write(self, request: Request, deadline: float) -> Reply:
        local = self._local.get()
        # The nonce tells this write from an equal one of a copy of this process.
        request.headers["quorate-nonce"] = os.urandom(16).hex()
        if local.retired:
            await self._release_retired()
        while True:
            client = local.registration or await self._register(deadline)
            with local.mutex:
                self.check_open()
                if local.registration is not client:
                    continue
                sequence = client.last + 1
                lowest = min(client.open, default=sequence)
                if sequence - lowest >= _KEY_WINDOW:
                    local.retired.append(client)
                    local.registration = None
                    continue
                client.last = sequence
                client.open.add(sequence)
                request.headers["quorate-request"] = f"{client.id}/{sequence}/{lowest}"
            request.client = client
            received = 0
            try:
                reply = await self.send(request, deadline)
                received = len(reply.content)
                return reply
            except QuorateError as error:
                if error.code not in ("client_expired", "name_in_use", "answer_dropped"):
                    raise
                # A copy of this process may be using the registration, so it is not released.
                if local.registration is client:
                    local.registration = None
                # Under a new key, a write that may have been applied could be applied twice.
                is_in_doubt = request.may_be_applied or error.code == "answer_dropped"
                if is_in_doubt or monotonic() >= deadline:
                    raise
            finally:
                with local.mutex:
                    client.open.discard(sequence)
                    client.unacknowledged = total = (client.unacknowledged or 0) + received
                if received and total >= _ACKNOWLEDGE_BYTES:
                    self._acknowledge(client)

    def _acknowledge(self, client: _Registration) -> None:
        """Tells the group soon which results have arrived, unless it knows that.

        The group keeps each result until then, and holds back further large results meanwhile. A
        write names only the lowest open number, which frees nothing after a slow or last write.
        """
        loop = self._loop
        with self.mutex:
            if client.unacknowledged is None or self._is_closing:
                return
            is_running = client.id in loop.acknowledging
            loop.acknowledging[client.id] = True
        if not is_running:
            work = self._send_acknowledgements(client, loop)
            try:
                loop.runtime.spawn(work)
            except RuntimeError:
                # No thread can start, as during an exit. The caller must still get its result.
                work.close()
                del loop.acknowledging[client.id]

    async def _send_acknowledgements(self, client: _Registration, loop: _PerLoop) -> None:
        path, headers = f"/v1/clients/{quote(client.id)}", {"content-type": "application/json"}
        while True:
            with self.mutex:
                if not loop.acknowledging.pop(client.id):
                    return
                loop.acknowledging[client.id] = False
                client.unacknowledged = None
                content = dump({"last": client.last, "open": list(client.open)})
            try:
                await self.send(Request("POST", path, content=content, headers=headers))
            except QuorateError:
                # A write that is held back asks again.
                with self.mutex:
                    client.unacknowledged = client.unacknowledged or 0
            await loop.runtime.wait(Event(), _ACKNOWLEDGE_PAUSE)

    async def _register(self, deadline: float) -> _Registration:
        local, registering = self._local.get(), self._loop.registering
        is_late = monotonic() >= deadline
        turn = registering.join()
        try:
            await self._wait_for(turn, deadline)
            if (client := local.registration) is None:
                if monotonic() >= deadline and not is_late:
                    raise UnavailableError("no peer registered the client; run `quorate status`")
                request = Request("POST", "/v1/clients", content=dump({"acknowledges": True}))
                reply = await self.send(request, deadline)
                client = local.registration = _Registration(reply.json()["client"])
            return client
        finally:
            registering.leave(turn)

    async def send(self, request: Request, deadline: float | None = None) -> Reply:
        """Repeats a request until a peer serves or refuses it, or `deadline` has passed."""
        if deadline is None:
            deadline = monotonic() + self.timeout + request.wait
        is_extended = False
        failure: QuorateError | None = None
        backoff = request.backoff = Backoff()
        while not self.is_closed:
            began, request.has_progressed = monotonic(), False
            try:
                peer = self._peer or await self._choose(deadline)
                if failure and (held_until := backoff.held_until(peer)) > monotonic():
                    await self._sleep_until(min(held_until, deadline), request)
                    if monotonic() < held_until:
                        raise failure
                return await self.attempt(peer, request, deadline)
            except (UnavailableError, SplitBrainError) as error:
                if self.is_closed:
                    break
                # After a failover, the peer that has the client's history may yet come back.
                if isinstance(error, SplitBrainError) and self._genesis is None:
                    raise
                self.warnings.log("waiting for an available peer: %s", error)
                # A slow transfer must leave time for a failover. A peer that breaks off every
                # transfer must not hold the call for ever.
                if request.has_progressed and not is_extended:
                    is_extended = True
                    deadline = min(deadline + monotonic() - began, request.until)
                pause = self._pause(request, backoff, error, began, deadline)
                await self._sleep_until(monotonic() + pause, request)
                if monotonic() >= deadline or (request.is_abandoned and request.is_abandoned()):
                    raise
                failure = error
        raise closed()

    def _pause(
        self, request: Request, backoff: Backoff, error: QuorateError, began: float, deadline: float
    ) -> float:
        """Returns the pause after an attempt that began at `began`."""
        now = monotonic()
        # An error without a code did not come from the peer.
        has_stopped = error.code in (None, "stopping") and not request.has_progressed
        if has_stopped and len(self.peers) > 1 and backoff.skips_pause():
            return 0
        if request.has_progressed or len(request.content) >= LARGE_REQUEST:
            return backoff.next_transfer(deadline - now)
        return backoff.next(now - began, deadline - now)

    async def _sleep_until(self, end: float, request: Request) -> None:
        """Ends early if the client closes, or if the caller abandons the request."""
        while not self.is_closed and (left := end - monotonic()) > 0:
            await self.runtime.wait(Event(), min(left, PAUSE))
            if request.is_abandoned and request.is_abandoned():
                return

    async def pause(self, began: float) -> None:
        await self.runtime.wait(Event(), began + PAUSE - monotonic())

    def avoid(self, peer: str, failure: object) -> None:
        """Makes the next request choose its peer anew, if it would go to `peer`."""
        if self._peer == peer:
            self._failed, self._failure, self._peer = peer, failure and str(failure), None

    async def attempt(self, peer: str, request: Request, deadline: float) -> Reply:
        """Sends a request once. An error status raises its error."""
        try:
            return await self._attempt(peer, request, deadline)
        except (UnavailableError, SplitBrainError) as error:
            self.avoid(peer, error)
            # The group may lack room for the result.
            if error.code == "busy" and request.client:
                self._acknowledge(request.client)
            # A survey prefers fast peers, and might never reach the one with the right version.
            if error.code in _OTHER_VERSION:
                self._peer = secrets.choice(self.peers)
            raise
        except QuorateError:
            raise
        except BaseException:
            # A caller whose own timeout is shorter than an attempt must also leave a hung peer.
            self.avoid(peer, None)
            raise

    async def _attempt(self, peer: str, request: Request, deadline: float) -> Reply:
        wait = max(0, min(request.wait, deadline - monotonic()))
        limit = min(request.attempt_time or self.timeout / 3, _left(deadline - wait) * _PEER_SHARE)
        parameters = request.parameters | {"wait": duration("wait", wait or None)}
        target = f"{request.path}?{query(parameters)}timeout_ms={int(limit * 1000)}"
        before, request.may_be_applied, request.sent = request.may_be_applied, True, Stopwatch()
        patience = self._patience(request, limit / _PEER_SHARE, wait)
        is_small = len(target) + len(request.content) < LARGE_REQUEST
        batcher = self._batcher(peer, request) if is_small and not request.attempt_time else None
        try:
            reply = await self._deliver(batcher, peer, target, request, patience)
        except httpx.InvalidURL:
            request.may_be_applied = before
            raise InvalidInputError("the key is too long for a URL; use a shorter one") from None
        except (httpx.TransportError, ssl.SSLError) as error:
            if isinstance(error, (httpx.ConnectError, httpx.ConnectTimeout)):
                request.may_be_applied = before
            raise _silence(peer, error) from None
        finally:
            request.has_progressed = patience.has_progressed
        response = reply.response
        status = response.status_code
        refused = None if status == 200 else refusal(status, reply.content)
        # A proxy may answer with a server error after it has forwarded the request.
        if refused and (400 <= status < 500 or (status in (503, 507) and refused.code)):
            request.may_be_applied = before
        genesis, slash, _ = response.headers.get("quorate-cursor", "").partition("/")
        if slash and self._genesis not in (None, genesis):
            request.has_progressed = False
            await self.runtime.discard(response)
            raise _other_history(peer, genesis, self._genesis)
        if refused:
            if request.backoff:
                retry_after = response.headers.get("retry-after", "")
                request.backoff.hold(peer, retry_after, request.longest_hold)
            raise refused
        if slash:
            self._genesis = genesis
        return reply

    def _batcher(self, peer: str, request: Request) -> Batcher | None:
        """Returns None if `request` must be sent alone."""
        is_small = len(request.content) < LARGE_REQUEST
        if not (is_small and request.until == math.inf and BATCHABLE.match(request.path)):
            return None
        loop = self._loop
        key = (peer, request.method == "GET")
        batcher = loop.batchers.get(key) or loop.batchers.setdefault(
            key, Batcher(loop.runtime, loop.transfers, peer, self._headers)
        )
        return None if batcher.is_paused else batcher

    async def _deliver(
        self, batcher: Batcher | None, peer: str, target: str, request: Request, patience: Patience
    ) -> Reply:
        """Sends a request, with an escaped path if a proxy could rewrite the usual one."""
        if not (escaped := escape(target)):
            return await self._dispatch(batcher, peer, target, request, patience)
        # A peer without the route does not read the body, so an upload would break.
        is_safe = len(request.content) < LARGE_REQUEST or peer in self._escaping
        if is_safe or await self._has_escaped_paths(peer, patience):
            try:
                reply = await self._dispatch(batcher, peer, escaped, request, patience)
            finally:
                self._escaping.discard(peer)
            if reply.response.status_code == 200:
                self._escaping.add(peer)
            if not reply.lacks_route():
                return reply
        # Never in a batch, so that a proxy at least rewrites all requests for one key alike.
        return await self._dispatch(None, peer, target, request, patience)

    async def _has_escaped_paths(self, peer: str, patience: Patience) -> bool:
        reply = await self._dispatch(None, peer, PROBE, Request("GET", PROBE), patience)
        return not reply.lacks_route()

    async def _dispatch(
        self, batcher: Batcher | None, peer: str, target: str, request: Request, patience: Patience
    ) -> Reply:
        """Sends a request in a batch, or else alone."""
        if batcher and batcher.is_busy():
            operation = Operation(request.method, target, request.headers, request.content)
            step = self.timeout / 3 / _PEER_SHARE
            if response := await batcher.send(operation, patience, step):
                return Reply(response, None, peer, response.content)
            if self.is_closed:
                raise httpx.ConnectError("the client was closed")
        with batcher.slot() if batcher else contextlib.nullcontext():
            return await self.runtime.exchange(self._exchange(peer, target, request, patience))

    def _patience(self, request: Request, step: float, wait: float) -> Patience:
        left = _left(request.until)
        silence = request.silence or max(min(self.timeout, left), step)
        return Patience(step, step + wait, silence, monotonic() + left + OVERTIME)

    async def _exchange(
        self, peer: str, target: str, request: Request, patience: Patience
    ) -> Reply:
        transfers, is_stream = self._loop.transfers, request.silence is not None
        outgoing = httpx.Request(
            request.method,
            f"{peer}{target}",
            headers=self._headers | request.headers,
            content=request.content,
        )
        response, chunks = await transfers.open(peer, outgoing, patience, is_stream)
        if is_stream and response.status_code == 200:
            return Reply(response, chunks, peer)
        content = await transfers.read(response, chunks, patience, RESPONSE_BYTES)
        return Reply(response, chunks, peer, content)

    async def _choose(self, deadline: float) -> str:
        loop = self._loop
        with self.mutex:
            if (survey := loop.survey) is None:
                survey = Survey(self.peers, self._failed, self._genesis)
                loop.survey = survey.start(loop.runtime, self._status)
        await survey.wait(loop.runtime, min(_left(deadline), self.timeout / 3 + PAUSE))
        with self.mutex:
            is_first = loop.survey is survey
            if is_first:
                loop.survey = None
        peer, genesis = survey.choose()
        self._genesis = self._genesis or genesis
        if genesis not in (None, self._genesis):
            raise _other_history(peer, genesis, self._genesis)
        if is_first:
            self._peer = peer
            if self._failed not in (None, peer) and self._failure:
                self.warnings.log(
                    "failed over from %s to %s: %s", self._failed, peer, self._failure
                )
            elif self._failed not in (None, peer):
                LOG.info("failed over from %s to %s: a call was cancelled", self._failed, peer)
        return peer

    async def _status(self, peer: str) -> Status:
        patience = Patience(self.timeout / 3, self.timeout / 3, self.timeout / 3)
        try:
            work = self._exchange(peer, "/v1/status", Request("GET", ""), patience)
            reply = await self.runtime.exchange(work)
        except (httpx.TransportError, ssl.SSLError) as error:
            raise _silence(peer, error) from None
        # After a refusal, the caller's own request shows the cause.
        return reply.json() if reply.response.status_code == 200 else {}

    async def close(self, is_interrupted: bool = False) -> None:
        local = self._local.get()
        try:
            if not is_interrupted:
                await self.runtime.settle()
            with local.mutex:
                self._is_closing = True
            keepers = list(local.keepers)
            for keeper in keepers:
                keeper.abandon("the client was closed")
            deadline = monotonic() + (OVERTIME if is_interrupted else self.timeout)
            for keeper in keepers:
                await self.runtime.wait(keeper.revoked, deadline - monotonic())
            await self._unregister()
        finally:
            self._is_closing = self.is_closed = True
            for loop in list(local.loops.values()):
                await loop.runtime.close()

    async def _unregister(self) -> None:
        local = self._local.get()
        with local.mutex:
            if local.registration:
                local.retired.append(local.registration)
            local.registration = None
        await self._release_retired()

    async def _release_retired(self) -> None:
        """Makes one attempt for each unused registration. One that is not released expires."""
        local, peer = self._local.get(), self._peer or self._failed
        if not peer or self.is_closed:
            return
        with local.mutex:
            unused = [client for client in local.retired if not client.open]
            local.retired = [client for client in local.retired if client.open]
        for client in unused:
            request = Request("DELETE", f"/v1/clients/{quote(client.id)}")
            with contextlib.suppress(QuorateError):
                await self.attempt(peer, request, monotonic())


def _left(deadline: float) -> float:
    return max(deadline - monotonic(), OVERTIME)


def _silence(peer: str, error: Exception) -> UnavailableError:
    return UnavailableError(f"{peer} did not respond: {str(error) or type(error).__name__}")


def _other_history(peer: str, genesis: str | None, used: str | None) -> SplitBrainError:
    return SplitBrainError(
        f"{peer} has the history {genesis!r}, but this client has used {used!r}; "
        "after a recovery or a restore, create a new client"
    )
