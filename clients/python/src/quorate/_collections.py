"""The handles of collections. A method has the name of the HTTP operation that it runs."""

import dataclasses
from collections.abc import Callable
from typing import Any, ClassVar, Literal

from ._calls import Condition, Handle, M, Step, method, operation, request_of
from ._encoding import ABSENT, Item, dump, duration, key_field, name_segment, record, text
from ._leases import Claim, Lease, claim, expiry
from ._listing import Listing, list_all
from ._session import Session
from ._watch import Watch

End = Literal["front", "back"]


@dataclasses.dataclass(frozen=True)
class Exchange:
    """The result of `compare_exchange`, which is true if it swapped. `current` may be `ABSENT`."""

    swapped: bool
    current: Any

    def __bool__(self) -> bool:
        return self.swapped


def _item(found: Any) -> Item | None:
    return None if found is None else record(Item, found)


def _value_or(default: Any) -> Callable[[Any], Any]:
    return lambda found: default if found is None else record(Item, found).value


def _exchange(result: Any) -> Exchange:
    return Exchange(result["swapped"], _value_or(ABSENT)(result.get("current")))


def _page(body: dict[str, Any]) -> tuple[dict[str, Any], Any]:
    return body["result"], body["result"].get("next")


def _present(**values: Any) -> dict[str, Any]:
    return {name: value for name, value in values.items() if value is not ABSENT}


class _Collection(Handle[M]):
    _kind: ClassVar[str]

    def __init__(self, session: Session, name: str) -> None:
        super().__init__(session)
        self._path = f"/v1/collections/{self._kind}/{name_segment(name)}"
        self.name = name

    def __repr__(self) -> str:
        return f"{type(self).__name__}({self.name!r})"

    def _step(
        self, op: str, convert: Callable[[Any], Any] = lambda it: it, /, **arguments: Any
    ) -> Step[Any]:
        return Step(self._kind, self.name, op, arguments, convert)

    def _test(self, test: str, /, **arguments: Any) -> Condition:
        return Condition(dump({"kind": self._kind, "name": self.name, "test": test, **arguments}))

    @operation
    def create(self) -> Step[None]:
        """Creates the collection, as its first write would."""
        return self._step("create")

    @operation
    def drop(self) -> Step[bool]:
        """Removes the collection. Returns whether it existed."""
        return self._step("drop")

    @method
    async def watch(self, *, after: str | None = None) -> Watch[M]:
        """Opens a watch, from now or after a cursor."""
        return await Watch[M](self._session, f"{self._path}/watch", None, after)._open()


class _Sized(_Collection[M]):
    @operation
    def size(self) -> Step[int]:
        """Returns the number of items."""
        return self._step("size")

    @operation
    def clear(self) -> Step[int]:
        """Removes all items. Returns their number."""
        return self._step("clear")

    def size_equals(self, size: int) -> Condition:
        """The condition that there are `size` items."""
        return self._test("size_equals", size=size)

    def size_less(self, size: int) -> Condition:
        """The condition that there are fewer than `size` items."""
        return self._test("size_less", size=size)

    async def _items(self, pick: Callable[[Item], Any], **arguments: Any) -> Listing[Any]:
        first = request_of(self._step("list", **arguments))
        return await list_all(self._session, first, _page, lambda it: pick(record(Item, it)))


class _Keyed(_Sized[M]):
    @operation
    def remove(self, key: str) -> Step[bool]:
        """Removes the key. Returns whether it existed."""
        return self._step("remove", **key_field(key))

    @operation
    def remove_prefix(self, prefix: str) -> Step[int]:
        """Removes the keys with a prefix, which must not be empty. Returns their number."""
        return self._step("remove_prefix", prefix=text("the prefix", prefix))

    @method
    async def watch(self, prefix: str = "", *, after: str | None = None) -> Watch[M]:
        """Opens a watch of the keys with a prefix, from now or after a cursor."""
        prefix = text("the prefix", prefix)
        return await Watch[M](self._session, f"{self._path}/watch", prefix, after)._open()

    def exists(self, key: str) -> Condition:
        """The condition that the key exists."""
        return self._test("exists", **key_field(key))

    async def _with_prefix(self, pick: Callable[[Item], Any], prefix: str) -> Listing[Any]:
        return await self._items(pick, prefix=text("the prefix", prefix) or None)


class Map(_Keyed[M]):
    """A map from strings to JSON values, ordered by key."""

    _kind = "map"

    @operation
    def get(self, key: str | bytes, default: Any = None) -> Step[Any]:
        """Returns the key's value, or `default`. Pass `ABSENT` to recognize a stored None."""
        return self._step("get", _value_or(default), **key_field(key))

    @operation
    def entry(self, key: str | bytes) -> Step[Item | None]:
        """Returns the key's value with its `modified` and its `lease`, or None."""
        return self._step("get", _item, **key_field(key))

    @operation
    def insert(
        self,
        key: str,
        value: Any,
        *,
        ttl: float | None = None,
        lease: Lease[Any] | str | None = None,
    ) -> Step[bool]:
        """Sets the key, which ends with `ttl` or `lease`. Returns whether it is new."""
        return self._step("insert", **key_field(key), value=value, **expiry(ttl, lease))

    @operation
    def insert_if_absent(
        self,
        key: str,
        value: Any,
        *,
        ttl: float | None = None,
        lease: Lease[Any] | str | None = None,
    ) -> Step[bool]:
        """Like `insert`, but leaves an existing key as it is."""
        return self._step("insert_if_absent", **key_field(key), value=value, **expiry(ttl, lease))

    @operation
    def compare_exchange(self, key: str, expect: Any, value: Any) -> Step[Exchange]:
        """Sets the key to `value` if it has the value `expect`. Either may be `ABSENT`."""
        values = _present(expect=expect, value=value)
        return self._step("compare_exchange", _exchange, **key_field(key), **values)

    @method
    async def items(self, prefix: str = "") -> Listing[tuple[Any, Any]]:
        """Returns the keys with a prefix and their values."""
        return await self._with_prefix(lambda it: (it.key, it.value), prefix)

    def equals(self, key: str, value: Any) -> Condition:
        """The condition that the key has this value."""
        return self._test("equals", **key_field(key), value=value)

    def unchanged(self, entry: Item) -> Condition:
        """The condition that a result of `entry` is still the key's last write."""
        key = key_field(entry.key) if isinstance(entry.key, bytes) else {"key": entry.key}
        return self._test("unchanged", **key, modified=entry.modified)


class Set(_Keyed[M]):
    """An ordered set of strings."""

    _kind = "set"

    @operation
    def contains(self, key: str | bytes) -> Step[bool]:
        """Returns whether the set has the key."""
        return self._step("contains", **key_field(key))

    @operation
    def insert(self, key: str) -> Step[bool]:
        """Adds the key. Returns whether it is new."""
        return self._step("insert", **key_field(key))

    @method
    async def items(self, prefix: str = "") -> Listing[Any]:
        """Returns the keys with a prefix."""
        return await self._with_prefix(lambda it: it.key, prefix)


class List(_Sized[M]):
    """A list of JSON values. A write at a missing index is refused as `out_of_range`."""

    _kind = "list"

    @operation
    def get(self, index: int, default: Any = None) -> Step[Any]:
        """Returns the value at the index, which counts from 0, or `default`."""
        return self._step("get", _value_or(default), index=index)

    @operation
    def push(self, value: Any, end: End = "back") -> Step[int]:
        """Adds a value. Returns the new size."""
        return self._step("push", value=value, end=end)

    @operation
    def pop(self, end: End = "back", *, default: Any = None) -> Step[Any]:
        """Removes and returns a value, or returns `default` if the list is empty."""
        return self._step("pop", _value_or(default), end=end)

    @operation
    def insert(self, index: int, value: Any) -> Step[None]:
        """Inserts a value before the index."""
        return self._step("insert", index=index, value=value)

    @operation
    def set(self, index: int, value: Any) -> Step[None]:
        """Replaces the value at the index."""
        return self._step("set", index=index, value=value)

    @operation
    def remove(self, index: int) -> Step[Any]:
        """Removes and returns the value at the index."""
        return self._step("remove", _value_or(None), index=index)

    @operation
    def truncate(self, size: int) -> Step[int]:
        """Keeps the first `size` values. Returns the number of removed values."""
        return self._step("truncate", size=size)

    @method
    async def items(self) -> Listing[Any]:
        """Returns all values."""
        return await self._items(lambda it: it.value)

    def equals(self, index: int, value: Any) -> Condition:
        """The condition that the index has this value."""
        return self._test("equals", index=index, value=value)


class _Single(_Collection[M]):
    @operation
    def get(self, default: Any = None) -> Step[Any]:
        """Returns the value, or `default`. Pass `ABSENT` to recognize a stored None."""
        return self._step("get", _value_or(default))

    def exists(self) -> Condition:
        """The condition that there is a value."""
        return self._test("exists")

    def equals(self, value: Any) -> Condition:
        """The condition that the value is this one."""
        return self._test("equals", value=value)


class Cell(_Single[M]):
    """One JSON value, or none."""

    _kind = "cell"

    @operation
    def set(self, value: Any) -> Step[None]:
        """Replaces the value."""
        return self._step("set", value=value)

    @operation
    def clear(self) -> Step[bool]:
        """Removes the value. Returns whether there was one."""
        return self._step("clear")

    @operation
    def compare_exchange(self, expect: Any, value: Any) -> Step[Exchange]:
        """Sets `value` if the cell has the value `expect`. Either may be `ABSENT`."""
        return self._step("compare_exchange", _exchange, **_present(expect=expect, value=value))


class Once(_Single[M]):
    """A JSON value that only its first write sets."""

    _kind = "once"

    @operation
    def set(self, value: Any) -> Step[bool]:
        """Sets the value unless there is one. Returns whether this write was the first."""
        return self._step("set", value=value)


class Counter(_Collection[M]):
    """A signed 64-bit integer, which starts at 0."""

    _kind = "counter"

    @operation
    def get(self) -> Step[int]:
        """Returns the number."""
        return self._step("get")

    @operation
    def add(self, delta: int, *, min: int | None = None, max: int | None = None) -> Step[int]:
        """Returns the new number. One outside the bounds is refused as `out_of_bounds`."""
        return self._step("add", delta=delta, min=min, max=max)

    @operation
    def set(self, value: int) -> Step[int]:
        """Replaces the number. Returns the previous one."""
        return self._step("set", value=value)

    def equals(self, value: int) -> Condition:
        """The condition that the number is `value`."""
        return self._test("equals", value=value)

    def less(self, value: int) -> Condition:
        """The condition that the number is less than `value`."""
        return self._test("less", value=value)

    def greater(self, value: int) -> Condition:
        """The condition that the number is greater than `value`."""
        return self._test("greater", value=value)


class PriorityQueue(_Sized[M]):
    """JSON values with a key and an integer priority. The lowest priority is at the front."""

    _kind = "priority_queue"

    @operation
    def get(self, key: str | bytes) -> Step[Item | None]:
        """Returns the key's item, or None."""
        return self._step("get", _item, **key_field(key))

    @operation
    def insert(self, key: str, priority: int, value: Any) -> Step[Item | None]:
        """Sets the key's item. Returns the item that this replaces or evicts, or None."""
        return self._step("insert", _item, **key_field(key), priority=priority, value=value)

    @operation
    def set_priority(self, key: str, priority: int) -> Step[bool]:
        """Changes the key's priority. Returns whether the key exists."""
        return self._step("set_priority", **key_field(key), priority=priority)

    @operation
    def remove(self, key: str) -> Step[Item | None]:
        """Removes and returns the key's item, or returns None."""
        return self._step("remove", _item, **key_field(key))

    @operation
    def peek(self, end: End = "front") -> Step[Item | None]:
        """Returns the item at one end, or None."""
        return self._step("peek", _item, end=end)

    @operation
    def pop(self, end: End = "front") -> Step[Item | None]:
        """Removes and returns the item at one end, or returns None."""
        return self._step("pop", _item, end=end)

    @method
    async def items(self) -> Listing[Item]:
        """Returns all items from the front."""
        return await self._items(lambda it: it)

    def exists(self, key: str) -> Condition:
        """The condition that the key exists."""
        return self._test("exists", **key_field(key))

    def equals(self, key: str, value: Any) -> Condition:
        """The condition that the key has this value."""
        return self._test("equals", **key_field(key), value=value)


class Queue(_Sized[M]):
    """A work queue, which delivers each job at least once."""

    _kind = "queue"

    @operation
    def push(self, value: Any, *, delay: float | None = None) -> Step[int]:
        """Adds a job that can be claimed after `delay`. Returns its id."""
        return self._step("push", value=value, delay=duration("the delay", delay))

    @method
    async def available(self) -> int:
        """Returns the number of jobs that can be claimed."""
        return int((await self._session.call(request_of(self._step("available")))).json()["result"])

    @method
    async def claim(self, ttl: float = 30, *, wait: float | None = None) -> Claim[M]:
        """Waits for a job, and claims it under a lease that renews itself.

        `ttl` is at least 1 s. It is how long the job stays claimed after this process dies. Raises
        `TimeoutError` if no job comes within `wait`. Without `wait`, the call outlasts any outage.
        A cancelled call gives its job back.
        """
        return await claim(self._session, self.name, ttl, wait)

    @method
    async def items(self) -> Listing[Item]:
        """Returns all jobs, claimed or not."""
        return await self._items(lambda it: it)

    def exists(self, id: int) -> Condition:
        """The condition that the queue has the job."""
        return self._test("exists", id=id)
