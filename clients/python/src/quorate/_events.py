"""Synchronization that belongs to no thread and no event loop. `Runtime.wait` waits for it."""

import collections
import threading
from collections.abc import Callable


class Event:
    __slots__ = ("is_set", "waiters")

    def __init__(self) -> None:
        self.is_set = False
        # A waiter adds its callback first, and then checks `is_set`.
        self.waiters: set[Callable[[], None]] = set()

    def set(self) -> None:
        self.is_set = True
        for wake in self.waiters.copy():
            wake()


class Turns:
    """A fair semaphore whose waiters can give up."""

    def __init__(self, count: int) -> None:
        self._free = count
        self._queue = collections.OrderedDict[Event, None]()
        # The garbage collector can end an abandoned call while its thread holds this lock.
        self._mutex = threading.RLock()

    def join(self) -> Event:
        """Returns an event that is set when it is the caller's turn. Always pass it to `leave`."""
        turn = Event()
        with self._mutex:
            if self._free:
                self._free -= 1
                turn.set()
            else:
                self._queue[turn] = None
        return turn

    def leave(self, turn: Event) -> None:
        with self._mutex:
            if not turn.is_set:
                del self._queue[turn]
            elif self._queue:
                self._queue.popitem(last=False)[0].set()
            else:
                self._free += 1
