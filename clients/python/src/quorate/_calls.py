"""Decorators that give one method to both clients, and the parts of a transaction.

A handle has the type parameter `Sync` or `Async`, from which a type checker learns whether its
methods return a result or a coroutine.
"""

import dataclasses
import functools
from collections.abc import Callable
from typing import Any, Concatenate, Generic, ParamSpec, Protocol, TypeVar, cast, overload

from ._encoding import dump, merge, name_segment
from ._runtime import Tasks, Work
from ._session import Request, Session

_READS = ("get", "size", "contains", "peek", "list", "available")


class Sync:
    """The type parameter of the handles of a `Client`, as in `Map[Sync]`."""


class Async:
    """The type parameter of the handles of an `AsyncClient`, as in `Map[Async]`."""


M = TypeVar("M")
P = ParamSpec("P")
R = TypeVar("R")
R_co = TypeVar("R_co", covariant=True)


class Handle(Generic[M]):
    def __init__(self, session: Session) -> None:
        self._session = session


S = TypeVar("S", bound="Resource[Any]")


class Resource(Handle[M]):
    """A handle that ends with its `with` block, or with its `async with` block under asyncio."""

    async def _exit(self, error: BaseException | None) -> None:
        """Ends the handle. `error` is the exception that has ended its block."""
        raise NotImplementedError

    def _expect(self, is_async: bool) -> None:
        if (self._session.kind is Tasks) != is_async:
            raise TypeError("use `with` and `for` with Client, and their async forms otherwise")

    def __enter__(self: S) -> S:
        self._expect(is_async=False)
        return self

    def __exit__(self, kind: object, error: BaseException | None, *_: object) -> None:
        self._session.kind.run(self._exit(error))

    async def __aenter__(self: S) -> S:
        self._expect(is_async=True)
        return self

    async def __aexit__(self, kind: object, error: BaseException | None, *_: object) -> None:
        await self._exit(error)


@dataclasses.dataclass(frozen=True)
class Condition:
    """A condition of a transaction. `~condition` is its negation."""

    _json: bytes
    _is_negated: bool = False

    def __invert__(self) -> "Condition":
        return Condition(self._json, not self._is_negated)

    def _encode(self) -> bytes:
        return merge(self._json, b'{"not":true}') if self._is_negated else self._json

    def __bool__(self) -> bool:
        raise TypeError("pass a condition to `transaction`, and negate it with `~`")


@dataclasses.dataclass(frozen=True)
class Step(Generic[R_co]):
    """An operation for a transaction, such as `stock.insert.step("apple", 7)`."""

    _kind: str
    _name: str
    _op: str
    _arguments: dict[str, Any]
    _convert: Callable[[Any], R_co] = dataclasses.field(repr=False)
    _json: bytes = dataclasses.field(init=False, repr=False)

    def __post_init__(self) -> None:
        # The caller may change its values before the step is sent. A read has no such value.
        object.__setattr__(self, "_json", b"" if self._op in _READS else dump(self._arguments))

    def _encode(self) -> bytes:
        head = dump({"kind": self._kind, "name": self._name, "op": self._op})
        return merge(head, self._json or dump(self._arguments))


def request_of(step: Step[Any]) -> Request:
    path = f"/v1/collections/{step._kind}/{name_segment(step._name)}/{step._op}"
    if step._op in _READS:
        return Request("GET", path, {"missing": "empty"} | step._arguments)
    return Request("POST", path, {"missing": "empty"}, step._json)


class _Method(Protocol[P, R_co]):
    @overload
    def __get__(self, handle: Handle[Sync], owner: Any, /) -> Callable[P, R_co]: ...
    @overload
    def __get__(self, handle: Handle[Async], owner: Any, /) -> Callable[P, Work[R_co]]: ...


def method(function: Callable[Concatenate[Any, P], Work[R]]) -> _Method[P, R]:
    """Makes a coroutine method block if its handle belongs to a `Client`.

    A write with mutable arguments is a plain function that encodes them and returns a coroutine,
    because the body of a coroutine runs only after the caller may have changed them.
    """

    @functools.wraps(function)
    def run(handle: Handle[Any], /, *args: P.args, **kwargs: P.kwargs) -> Any:
        return handle._session.kind.run(function(handle, *args, **kwargs))

    return cast("_Method[P, R]", run)


class _BoundOperation(Generic[P, R]):
    def __init__(self, handle: Handle[Any], function: Callable[..., Step[Any]]) -> None:
        self._handle, self._function = handle, function

    def step(self, *args: P.args, **kwargs: P.kwargs) -> Step[Any]:
        """Returns this operation as a step of a transaction. Sends nothing."""
        return self._function(self._handle, *args, **kwargs)

    def __call__(self, *args: P.args, **kwargs: P.kwargs) -> R:
        session, step = self._handle._session, self.step(*args, **kwargs)
        return cast("R", session.kind.run(_run(session, request_of(step), step._convert)))


async def _run(session: Session, request: Request, convert: Callable[[Any], Any]) -> Any:
    """Takes no step, so that a call in a backlog does not keep the caller's values alive."""
    reply = await session.call(request)
    return convert(reply.json()["result"])


class operation(Generic[P, R]):
    """Makes a method that returns a step run that step, and keeps the step under `.step`."""

    def __init__(self, function: Callable[Concatenate[Any, P], Step[R]]) -> None:
        self._function = function
        self.__doc__ = function.__doc__

    @overload
    def __get__(self, handle: Handle[Sync], owner: Any, /) -> _BoundOperation[P, R]: ...
    @overload
    def __get__(self, handle: Handle[Async], owner: Any, /) -> _BoundOperation[P, Work[R]]: ...
    def __get__(self, handle: Any, owner: Any, /) -> Any:
        return self._function if handle is None else _BoundOperation(handle, self._function)
