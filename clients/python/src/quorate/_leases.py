"""Leases, locks and claims: handles that renew themselves and report their loss."""

import contextlib
import math
import weakref
from time import monotonic
from typing import Any

from ._calls import Condition, M, Resource, Step, method, operation, request_of
from ._encoding import Item, dump, duration, name_segment, record, seconds
from ._errors import LostError, OutcomeUnknownError, QuorateError, UnavailableError, is_interruption
from ._keeper import Keeper
from ._log import LOG
from ._session import Request, Session

# How long one long poll lasts. A peer that hangs is noticed after this time.
_LOCK_POLL = 5.0
_CLAIM_POLL = 10.0
# The delay of a failed job doubles with each delivery, as in `quorate queue work`.
_BACKOFF, _BACKOFF_MOST = 1, 300


class Held(Resource[M]):
    def __init__(self, keeper: Keeper) -> None:
        super().__init__(keeper.session)
        self._keeper = keeper
        keeper.handle = weakref.ref(self)

    @property
    def is_lost(self) -> bool:
        """Whether this handle is lost or released. Sends no request."""
        return self._keeper.loss() is not None

    @method
    async def lost(self, timeout: float | None = None) -> LostError | None:
        """Waits for the loss or the release and returns its cause, or None after `timeout`.

        If renewals fail, this returns before the group can expire the lease: earlier by a fifth of
        the TTL, and by at most 5 s.
        """
        return await self._keeper.wait(_until("the timeout", timeout))

    @method
    async def release(self) -> None:
        """Revokes the lease, unless it has ended. A cancelled revocation continues.

        Raises `OutcomeUnknownError` if no peer confirms it. The lease then ends after its TTL.
        """
        await self._keeper.release()

    async def _exit(self, error: BaseException | None) -> None:
        if is_interruption(error):
            return await self._keeper.release_soon()
        loss = None if self._keeper.is_released else self._keeper.loss()
        try:
            await self._keeper.release()
        except QuorateError:
            if error is None and not loss:
                raise
        if loss and error is None:
            raise loss


class Lease(Held[M]):
    """A lease. Leaving its `with` block revokes it, and raises `LostError` if it was lost."""

    @property
    def id(self) -> str:
        """The id that `quorate lease list` shows."""
        return self._keeper.lease


class Lock(Held[M]):
    """A held lock. Leaving its `with` block releases it, and raises `LostError` if it was lost.

    A paused holder can lose its lock unawares. Guard writes to the group with `held()`, and writes
    to other systems with the fencing token `token`.
    """

    def __init__(self, keeper: Keeper, name: str, token: int) -> None:
        super().__init__(keeper)
        self.name, self.token = name, token

    def held(self) -> Condition:
        """The condition that this holder still has the lock when a transaction is applied."""
        # A group that has started again empty can issue this token again. No holder has token 0.
        token = 0 if self.is_lost else self.token
        fields = {"kind": "lock", "name": self.name, "test": "held", "token": str(token)}
        return Condition(dump(fields))


class Claim(Held[M]):
    """A claimed job. Leaving its `with` block without `ack` or `nack` gives the job back.

    After an exception, the job waits 1 s. The delay doubles with each delivery, up to 5 minutes.
    """

    def __init__(self, keeper: Keeper, queue: str, job: Item) -> None:
        super().__init__(keeper)
        self._queue = queue
        self.id: int = job.id or 0
        self.value: Any = job.value
        self.deliveries: int = job.deliveries or 0

    @operation
    def ack(self) -> Step[None]:
        """Removes the job. Raises `LostError` if the claim has ended."""
        return self._finish("ack")

    @operation
    def nack(self, delay: float | None = None) -> Step[None]:
        """Gives the job back, to be claimed after `delay`. Raises `LostError` as `ack` does."""
        return self._nack(delay)

    def _nack(self, delay: float | None) -> Step[None]:
        return self._finish("nack", delay=duration("the delay", delay))

    def _finish(self, op: str, **more: Any) -> Step[None]:
        arguments = {"id": self.id, "lease": self._keeper.lease, **more}
        return Step("queue", self._queue, op, arguments, lambda _: self._keeper.abandon())

    async def _exit(self, error: BaseException | None) -> None:
        if error is not None and not self._keeper.is_released:
            # Without a delay, the oldest job would fail again and again before any other runs.
            delay = min(_BACKOFF * 2 ** min(self.deliveries - 1, 32), _BACKOFF_MOST)
            self._keeper.last_request = request_of(self._nack(delay))
        # Whether the lease is revoked, lost or left to expire, the job is delivered again.
        with contextlib.suppress(QuorateError):
            await super()._exit(error)


def _until(what: str, time: float | None) -> float:
    return math.inf if time is None else monotonic() + seconds(what, time)


class _Wait:
    """The time limit of `lock` or `claim`."""

    def __init__(self, session: Session, wait: float | None) -> None:
        self._session, self._until = session, _until("wait", wait)
        # A call that does not wait for others still needs time for its requests.
        self.end = self._until if wait != 0 else monotonic() + session.timeout
        # Only a time that the caller has chosen ends a transfer that makes progress.
        self.transfer_end = self._until if wait != 0 else math.inf

    def is_over(self) -> bool:
        return monotonic() >= self._until

    def deadline(self, poll: float = 0) -> float:
        """Returns the deadline of the next request."""
        return min(self.end, monotonic() + self._session.timeout + poll)

    async def poll(self, request: Request, most: float) -> dict[str, Any]:
        self._session.check_open()
        request.wait = max(0, min(most, self._until - monotonic()))
        return (await self._session.send(request, self.deadline(request.wait))).json()


def checked_ttl(ttl: float) -> float:
    # A renewal must fit into the TTL several times.
    return seconds("the TTL", ttl, least=1)


async def acquire(session: Session, name: str, ttl: float, wait: float | None) -> Lock[Any]:
    path, limit, ttl = f"/v1/locks/{name_segment(name)}", _Wait(session, wait), checked_ttl(ttl)
    keeper: Keeper | None = None
    try:
        while True:
            try:
                if keeper is None or keeper.loss():
                    old, keeper = keeper, await Keeper.grant(session, ttl, limit.deadline())
                    # The old lease may have outlasted an outage, and would be ahead in the queue.
                    if old:
                        old.abandon()
                request = Request("POST", path, {"lease": keeper.lease})
                request.attempt_time = keeper.attempt_time
                token = (await limit.poll(request, _LOCK_POLL)).get("token")
                if token and not keeper.loss():
                    session.runtime.spawn(_observe(keeper, path, token))
                    return Lock(keeper, name, int(token))
            except LostError as error:
                if keeper:
                    keeper.end(str(error))
            except UnavailableError:
                if limit.is_over():
                    raise
            if limit.is_over():
                if keeper:
                    await keeper.release_soon()
                raise TimeoutError(f"the lock {name!r} was not free within {wait} s")
            LOG.info("waiting for the lock %r", name)
    except BaseException:
        if keeper:
            keeper.abandon()
        raise


async def _observe(keeper: Keeper, path: str, token: str) -> None:
    """Reports a revocation at once, which the renewals would notice only later."""
    version = None
    while not keeper.loss():
        request = Request("GET", path, {"version": version}, wait=_LOCK_POLL)
        request.attempt_time = keeper.attempt_time
        try:
            state = (await keeper.session.send(request)).json()
        except QuorateError:
            # The renewals find out whether the failure is final.
            await keeper.wait(monotonic() + _LOCK_POLL)
            continue
        if (state["holder"] or {}).get("token") != token:
            keeper.end("its lock was released, or it was revoked or has expired")
        version = state["version"]


async def claim(session: Session, queue: str, ttl: float, wait: float | None) -> Claim[Any]:
    limit, ttl = _Wait(session, wait), checked_ttl(ttl)

    async def take() -> Claim[Any] | None:
        # A lease that came with the job could not be renewed until the whole job had arrived, which
        # on a thin link takes longer than the TTL.
        keeper = await Keeper.request(session, ttl, limit.deadline())
        job: Claim[Any] | None = None
        try:
            request = request_of(Step("queue", queue, "claim", {"lease": keeper.lease}, bool))
            request.until = limit.transfer_end
            reply = await keeper.during(session.call(request, limit.end))
            if (found := reply.json()["result"]) is not None:
                deadline = min(limit.transfer_end, monotonic() + session.timeout)
                job = Claim(await keeper.start(deadline), queue, record(Item, found))
        except LostError:
            # The lease has ended during an outage, so any job is available again.
            pass
        finally:
            if job is None:
                keeper.abandon()
        return job

    def give_back(job: Claim[Any] | None) -> None:
        if job:
            job._keeper.abandon()

    while True:
        began, request = monotonic(), request_of(Step("queue", queue, "available", {}, bool))
        try:
            is_available = (await limit.poll(request, _CLAIM_POLL))["result"]
            if is_available and (job := await session.runtime.shield(take(), give_back)):
                return job
        except (UnavailableError, OutcomeUnknownError):
            # A job that was claimed without a response comes back when its lease is revoked.
            if limit.is_over():
                raise
            await session.pause(began)
        if limit.is_over():
            raise TimeoutError(f"the queue {queue!r} had no job within {wait} s")
        LOG.debug("waiting for a job in the queue %r", queue)


def expiry(ttl: float | None, lease: Lease[Any] | str | None) -> dict[str, Any]:
    """Returns the arguments that make a key expire."""
    given = {"ttl": duration("the TTL", ttl), "lease": getattr(lease, "id", lease)}
    return {name: value for name, value in given.items() if value is not None}
