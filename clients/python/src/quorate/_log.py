"""The logger `quorate`.

It has no `NullHandler`, so a program that does not configure logging still sees why it waits.
"""

import logging
import math
from time import monotonic

LOG = logging.getLogger("quorate")

# The least time between two warnings of one kind. A client retries ten times per second.
_WARNING_PAUSE = 10.0


class Warnings:
    """Logs a message as a warning, and its frequent repetitions at the level DEBUG."""

    def __init__(self) -> None:
        self._last: dict[str, float] = {}

    def log(self, template: str, *arguments: object) -> None:
        if monotonic() - self._last.get(template, -math.inf) < _WARNING_PAUSE:
            LOG.debug(template, *arguments)
        else:
            self._last[template] = monotonic()
            LOG.warning(template, *arguments)
