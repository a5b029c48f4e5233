"""State that a forked child must not share with its parent.

Servers such as uWSGI fork from C, and do not run Python's fork hooks. Every access therefore
compares the process id. The hook remains for a descendant that gets the id of a dead ancestor.
"""

import os
from collections.abc import Callable
from typing import Generic, TypeVar

T = TypeVar("T")

_forks = 0


def process() -> tuple[int, int]:
    """Returns a value that differs between a process and its forked descendants."""
    return os.getpid(), _forks


class PerProcess(Generic[T]):
    """A value that each process creates for itself, at its first use."""

    def __init__(self, create: Callable[[], T]) -> None:
        self._create = create
        self._values = {process(): create()}

    def get(self) -> T:
        own = process()
        if own not in self._values:
            # A lock could have been held at the fork. `setdefault` gives all threads one value.
            self._values = {own: self._values.setdefault(own, self._create())}
        return self._values[own]


def _count_fork() -> None:
    global _forks
    _forks += 1


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_count_fork)
