"""The two clients, which differ only in their runtime."""

import dataclasses
import os
from collections.abc import Iterable, Sequence
from typing import Any, ClassVar

from ._calls import Async, Condition, M, Resource, Step, Sync, method
from ._collections import Cell, Counter, List, Map, Once, PriorityQueue, Queue, Set
from ._encoding import dump, name_segment
from ._errors import InvalidInputError, is_interruption
from ._keeper import Keeper
from ._kv import Kv
from ._leases import Lease, Lock, acquire, checked_ttl
from ._runtime import Runtime, Tasks, Threads, Work
from ._session import Request, Session


@dataclasses.dataclass(frozen=True, kw_only=True)
class CollectionInfo:
    """A collection of the group. `format` is `json`, `typed`, `text` or `bytes`."""

    name: str
    kind: str
    size: int
    format: str


@dataclasses.dataclass(frozen=True, kw_only=True)
class TransactionResult:
    """True if all conditions held. `results` has one result for each step that ran."""

    succeeded: bool
    results: list[Any]

    def __bool__(self) -> bool:
        return self.succeeded


class _Group(Resource[M]):
    _runtime: ClassVar[type[Runtime]]

    def __init__(
        self,
        addresses: str | Iterable[str],
        *,
        token: str | None = None,
        ca_file: str | os.PathLike[str] | None = None,
        timeout: float = 10,
    ) -> None:
        """Checks the options. The first call connects.

        `addresses` are the HTTP addresses of 1 to 64 peers. `ca_file` replaces the system's roots
        for HTTPS. A call is retried for `timeout` seconds, and its last attempt can take about a
        second more.
        """
        super().__init__(Session(self._runtime, addresses, token, ca_file, timeout))

    def __repr__(self) -> str:
        return f"{type(self).__name__}({self._session.peers})"

    @property
    def kv(self) -> Kv[M]:
        """The map that `quorate put` writes, with bytes as keys and values."""
        return Kv(self._session)

    def map(self, name: str) -> Map[M]:
        """Returns a handle. Like all handles, it sends nothing until a method is called."""
        return Map(self._session, name)

    def set(self, name: str) -> Set[M]:
        """Returns the handle of a set."""
        return Set(self._session, name)

    def cell(self, name: str) -> Cell[M]:
        """Returns the handle of a cell."""
        return Cell(self._session, name)

    def once(self, name: str) -> Once[M]:
        """Returns the handle of a write-once cell."""
        return Once(self._session, name)

    def counter(self, name: str) -> Counter[M]:
        """Returns the handle of a counter."""
        return Counter(self._session, name)

    def priority_queue(self, name: str) -> PriorityQueue[M]:
        """Returns the handle of a priority queue."""
        return PriorityQueue(self._session, name)

    def queue(self, name: str) -> Queue[M]:
        """Returns the handle of a work queue."""
        return Queue(self._session, name)

    @method
    async def collections(self) -> list[CollectionInfo]:
        """Returns all collections, ordered by name."""
        found, start = [], None
        while True:
            reply = await self._session.call(Request("GET", "/v1/collections", {"start": start}))
            page = reply.json()
            for it in page["collections"]:
                fields = {name: it[name] for name in CollectionInfo.__dataclass_fields__}
                found.append(CollectionInfo(**fields))
            if (start := page["next"]) is None:
                return found

    @method
    def transaction(
        self,
        *,
        when: Iterable[Condition] = (),
        then: Iterable[Step[Any]] = (),
        otherwise: Iterable[Step[Any]] = (),
    ) -> Work[TransactionResult]:
        """Runs `then` if all conditions hold, and else `otherwise`, atomically.

        A refused step raises its error and undoes the others.
        """
        conditions, branches = [*when], ([*then], [*otherwise])
        if not all(isinstance(it, Condition) for it in conditions):
            raise InvalidInputError("`when` takes conditions, such as stock.equals(key, value)")
        if not all(isinstance(it, Step) for steps in branches for it in steps):
            raise InvalidInputError("a branch takes steps, such as stock.insert.step(key, value)")
        lists = [b",".join(it._encode() for it in parts) for parts in (conditions, *branches)]
        content = b'{"if":[%s],"then":[%s],"else":[%s]}' % tuple(lists)
        return self._commit(content, branches)

    async def _commit(
        self, content: bytes, branches: Sequence[Sequence[Step[Any]]]
    ) -> TransactionResult:
        request = Request("POST", "/v1/collections/transaction", content=content)
        outcome = (await self._session.call(request)).json()
        ran = zip(branches[not outcome["succeeded"]], outcome["results"], strict=True)
        results = [step._convert(result) for step, result in ran]
        return TransactionResult(succeeded=outcome["succeeded"], results=results)

    @method
    def call_procedure(self, name: str, arguments: object = None) -> Work[Any]:
        """Calls a procedure of the group's program at most once, and returns its result.

        If the procedure refuses the call, the error's `code` is `refused`.
        """
        path = f"/v1/procedures/{name_segment(name)}"
        return self._result(Request("POST", path, content=dump({"arguments": arguments})))

    async def _result(self, request: Request) -> Any:
        return (await self._session.call(request)).json()["result"]

    @method
    async def lease(self, ttl: float) -> Lease[M]:
        """Grants a lease of at least 1 s, which renews itself. A cancelled call revokes it."""
        return Lease(await Keeper.grant(self._session, checked_ttl(ttl)))

    @method
    async def lock(self, name: str, ttl: float = 15, *, wait: float | None = None) -> Lock[M]:
        """Waits for a lock, which renews itself. Waiters are served in the order of arrival.

        `ttl` is at least 1 s. It is how long others wait after this process dies, and about the
        longest outage that the lock survives. Raises `TimeoutError` if the lock is not free within
        `wait`, which may be 0. Without `wait`, the call outlasts any outage. A cancelled call
        leaves the queue.
        """
        return await acquire(self._session, name, ttl, wait)

    @method
    async def close(self) -> None:
        """Revokes the client's leases, locks and claims, and ends its watches and calls."""
        await self._session.close()

    async def _exit(self, error: BaseException | None) -> None:
        await self._session.close(is_interruption(error))

    # This method is last, because its name hides the built-in type from the annotations after it.
    def list(self, name: str) -> List[M]:
        """Returns the handle of a list."""
        return List(self._session, name)


class Client(_Group[Sync]):
    """A blocking client of one group. Threads and forked children can share it."""

    _runtime = Threads


class AsyncClient(_Group[Async]):
    """A client of one group for asyncio. A cancelled write may still be applied."""

    _runtime = Tasks
