"""The renewal of one lease in the background.

The group never expires a lease earlier than its TTL after a renewal was sent. The keeper therefore
counts from the sending of the last renewal that succeeded, on its own clocks.
"""

import asyncio
import contextlib
import math
from collections.abc import Callable
from time import monotonic
from typing import TypeVar

from ._clock import Stopwatch
from ._encoding import duration
from ._errors import LostError, OutcomeUnknownError, QuorateError, UnavailableError
from ._events import Event
from ._log import LOG
from ._process import process
from ._runtime import Work
from ._session import Request, Session

T = TypeVar("T")

# The most time that a holder gets to stop before its lease can expire.
_GRACE = 5.0
# How often the keeper checks that its handle still exists. A finalizer would be prompter, but it
# can run in any thread, while that thread holds any lock.
_HANDLE_CHECK = 1.0
# How often a waiter reads the clocks, because a timer stands still during a suspend.
_CLOCK_CHECK = 1.0
# How long a caller whose time is up still waits for a revocation.
_CONFIRMATION_TIME = 0.5


class Keeper:
    def __init__(self, session: Session, lease: str, ttl: float, sent: Stopwatch) -> None:
        self.session, self.lease, self.ttl = session, lease, ttl
        # A peer that hangs must leave time for another.
        self.attempt_time = min(ttl / 4, session.timeout / 3)
        self.handle: Callable[[], object] = lambda: True
        # A request that precedes the revocation, and may fail.
        self.last_request: Request | None = None
        self.is_released = False
        self.revoked = Event()
        self._ended = Event()
        self._cause: str | None = None
        self._renewed = sent
        self._process = process()

    @classmethod
    async def grant(cls, session: Session, ttl: float, deadline: float | None = None) -> "Keeper":
        async def grant() -> Keeper:
            return await (await cls.request(session, ttl, deadline)).start(deadline)

        session.check_open()
        return await session.runtime.shield(grant(), cls.abandon)

    @classmethod
    async def request(cls, session: Session, ttl: float, deadline: float | None) -> "Keeper":
        """Grants a lease that is not renewed yet."""
        # A lease whose grant is repeated has nothing attached, and expires.
        request = Request("POST", "/v1/leases", {"ttl": duration("the TTL", ttl)})
        reply = await session.send(request, deadline)
        return cls(session, reply.json()["lease"], ttl, request.sent)

    async def during(self, work: Work[T]) -> T:
        """Renews the lease during `work`, before `start`. The next request reports a loss."""
        runtime, done = self.session.runtime, Event()

        async def renew() -> None:
            with contextlib.suppress(QuorateError):
                while not await runtime.wait(done, self._until_renewal()):
                    sent = await self._renew(math.inf, lambda: done.is_set)
                    if not done.is_set:
                        self._renewed = sent

        runtime.spawn(renew())
        try:
            return await work
        finally:
            done.set()

    async def start(self, deadline: float | None) -> "Keeper":
        # After a slow grant, a renewal proves that the lease still exists.
        if self._until_renewal() <= 0:
            self._renewed = await self._renew(deadline)
        self.session.keepers.add(self)
        self.session.runtime.spawn(self._run())
        return self

    def _until_renewal(self) -> float:
        return self.ttl / 4 - self._renewed.elapsed()

    def _until_loss(self) -> float:
        return self.ttl - min(self.ttl / 5, _GRACE) - self._renewed.elapsed()

    def loss(self) -> LostError | None:
        """Reads the clocks, so the result is right directly after a pause or a suspend."""
        if self._process != process():
            return LostError(f"the lease {self.lease} belongs to the parent process")
        with self.session.mutex:
            if self._until_loss() <= 0:
                self.end(f"no renewal succeeded within its TTL of {self.ttl} s")
        if self._cause is None:
            return None
        return LostError(f"the lease {self.lease} is lost: {self._cause}")

    def end(self, cause: str) -> None:
        with self.session.mutex:
            self._cause = self._cause or cause
        self._ended.set()

    async def wait(self, until: float) -> LostError | None:
        while not (loss := self.loss()) and monotonic() < until:
            timeout = min(until - monotonic(), self._until_loss(), _CLOCK_CHECK)
            await self.session.runtime.wait(self._ended, timeout)
        return loss

    async def _renew(
        self, deadline: float | None, is_abandoned: Callable[[], bool] | None = None
    ) -> Stopwatch:
        path = f"/v1/leases/{self.lease}/keep-alive"
        request = Request("POST", path, attempt_time=self.attempt_time, is_abandoned=is_abandoned)
        # One response of a proxy must not cost the lease.
        request.longest_hold = self.attempt_time
        await self.session.send(request, deadline)
        return request.sent

    async def _run(self) -> None:
        try:
            await self._renew_while_held()
            if (loss := self.loss()) and not self.is_released:
                LOG.warning("%s", loss)
            # A lost lease stays until it is released, because its holder needs time to stop.
            while self._is_wanted():
                if await self.session.runtime.wait(self.revoked, _HANDLE_CHECK):
                    return
        except asyncio.CancelledError:
            self.end("its event loop has ended")
            raise
        self.abandon("its handle was dropped")

    def _is_wanted(self) -> bool:
        return self.handle() is not None and not self.session.is_closed

    async def _renew_while_held(self) -> None:
        while self._is_wanted() and not self.loss():
            if (until_renewal := self._until_renewal()) > 0:
                await self.wait(monotonic() + min(until_renewal, _HANDLE_CHECK))
                continue
            try:
                sent = await self._renew(monotonic() + self._until_loss())
            except QuorateError as error:
                self.end(str(error))
                return
            with self.session.mutex:
                if not self.loss():
                    self._renewed = sent

    def _begin_release(self, cause: str) -> bool:
        if self._process != process():
            return False
        with self.session.mutex:
            was_released, self.is_released = self.is_released, True
        self.end(cause)
        return not was_released

    def abandon(self, cause: str = "it was released") -> None:
        """Stops the renewals, and revokes the lease in the background."""

        async def revoke() -> None:
            # The lease then ends after its TTL.
            with contextlib.suppress(QuorateError):
                await self._revoke()

        if self._begin_release(cause):
            self.session.runtime.spawn(revoke())

    async def release_soon(self) -> None:
        """Like `abandon`, but gives an available peer the time to confirm the revocation."""
        self.abandon()
        if self._process == process():
            await self.session.runtime.wait(self.revoked, _CONFIRMATION_TIME)

    async def release(self) -> None:
        if self._begin_release("it was released"):
            await self.session.runtime.shield(self._revoke(), lambda _: None)

    async def _revoke(self) -> None:
        request = Request("DELETE", f"/v1/leases/{self.lease}", attempt_time=self.attempt_time)
        deadline = monotonic() + self.session.timeout
        try:
            if self.last_request:
                self.last_request.attempt_time = self.attempt_time
                with contextlib.suppress(QuorateError):
                    await self.session.send(self.last_request, deadline)
            await self.session.send(request, deadline)
        except LostError:
            pass
        except QuorateError as error:
            if not (request.may_be_applied or isinstance(error, UnavailableError)):
                raise
            message = f"the lease {self.lease} may last until its TTL has passed: {error}"
            raise OutcomeUnknownError(message, error.code) from None
        finally:
            self.session.keepers.discard(self)
            self.revoked.set()
