"""Decorators that give one method to both clients, and the parts of a transaction.

A handle has the type parameter `Sync` or `Async`, from which a type checker learns whether its
methods return a result or a coroutine.
"""

import dataclasses
import functools
from collections.abc import Callable
from typing import Any, Concatenate, Generic, ParamSpec, Protocol, TypeVar, cast, overload

from ._encoding import dump, name_segment
from ._runtime import Tasks, Work
from ._session import Request, Session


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

    async def _exit(self, has_failed: bool) -> None:
        raise NotImplementedError

    def _expect(self, is_async: bool) -> None:
        if isinstance(self._session.runtime, Tasks) != is_async:
            raise TypeError("use `with` and `for` with Client, and their async forms otherwise")

    def __enter__(self: S) -> S:
        self._expect(is_async=False)
        return self

    def __exit__(self, kind: object, *_: object) -> None:
        self._session.runtime.run(self._exit(kind is not None))

    async def __aenter__(self: S) -> S:
        self._expect(is_async=True)
        return self

    async def __aexit__(self, kind: object, *_: object) -> None:
        await self._exit(kind is not None)


@dataclasses.dataclass(frozen=True)
class Condition:
    """A condition of a transaction. `~condition` is its negation."""

    _fields: dict[str, Any]

    def __invert__(self) -> "Condition":
        return Condition(self._fields | {"not": not self._fields.get("not")})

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


def request_of(step: Step[Any]) -> Request:
    path = f"/v1/collections/{step._kind}/{name_segment(step._name)}/{step._op}"
    if step._op in ("get", "size", "contains", "peek", "list", "available"):
        return Request("GET", path, {"missing": "empty"} | step._arguments)
    return Request("POST", path, {"missing": "empty"}, dump(step._arguments))


class _Method(Protocol[P, R_co]):
    @overload
    def __get__(self, handle: Handle[Sync], owner: Any, /) -> Callable[P, R_co]: ...
    @overload
    def __get__(self, handle: Handle[Async], owner: Any, /) -> Callable[P, Work[R_co]]: ...


def method(function: Callable[Concatenate[Any, P], Work[R]]) -> _Method[P, R]:
    """Makes a coroutine method block if its handle belongs to a `Client`."""

    @functools.wraps(function)
    def run(handle: Handle[Any], /, *args: P.args, **kwargs: P.kwargs) -> Any:
        return handle._session.runtime.run(function(handle, *args, **kwargs))

    return cast("_Method[P, R]", run)


class _BoundOperation(Generic[P, R]):
    def __init__(self, handle: Handle[Any], function: Callable[..., Step[Any]]) -> None:
        self._handle, self._function = handle, function

    def step(self, *args: P.args, **kwargs: P.kwargs) -> Step[Any]:
        """Returns this operation as a step of a transaction. Sends nothing."""
        return self._function(self._handle, *args, **kwargs)

    def __call__(self, *args: P.args, **kwargs: P.kwargs) -> R:
        return cast("R", self._handle._session.runtime.run(self._run(self.step(*args, **kwargs))))

    async def _run(self, step: Step[Any]) -> Any:
        reply = await self._handle._session.call(request_of(step))
        return step._convert(reply.json()["result"])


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
