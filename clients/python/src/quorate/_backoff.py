"""The pauses between the attempts of one call, so that a client in trouble sends fewer requests."""

import math
import re
import secrets
from time import monotonic

# The least time between the starts of two attempts.
PAUSE = 0.1
# The time to which that grows, apart from jitter. A call notices a recovery this much later.
_PAUSE_MOST = 1.0
# The longest pause before a transfer is repeated: about the time of an election on a slow link.
_TRANSFER_PAUSE_MOST = 5.0
# The longest `Retry-After` that counts in full. A call may have no deadline.
HOLD_MOST = 60.0
# Proxies send fractions too, and two of them can each add the header.
_SECONDS = re.compile(r"\s*([0-9]+(?:\.[0-9]+)?)\s*(?:,|$)")


class Backoff:
    def __init__(self) -> None:
        self._pause = PAUSE
        self._transfer_pause = PAUSE
        # When each peer that has sent `Retry-After` may be asked again.
        self._holds: dict[str, float] = {}
        self._has_hurried = False

    def next(self, took: float, left: float) -> float:
        """Returns the pause after an attempt that has failed after `took` seconds."""
        # A call near its deadline still gets another attempt.
        interval = min(_with_jitter(self._pause), max(left / 2, PAUSE))
        self._pause = min(self._pause * 1.5, _PAUSE_MOST)
        return interval - took

    def next_transfer(self, left: float) -> float:
        """The same after a transfer, which is expensive to repeat on a thin link."""
        pause = min(_with_jitter(self._transfer_pause), left)
        self._transfer_pause = min(self._transfer_pause * 2, _TRANSFER_PAUSE_MOST)
        return pause

    def skips_pause(self) -> bool:
        """Returns True once: the first retry after a peer has stopped goes to another at once."""
        has_hurried, self._has_hurried = self._has_hurried, True
        return not has_hurried

    def hold(self, peer: str, header: str, most: float) -> None:
        """Takes a `Retry-After`. A date is ignored, because the clocks may differ."""
        if seconds := _SECONDS.match(header):
            self._holds[peer] = monotonic() + _with_jitter(min(float(seconds[1]), most))

    def held_until(self, peer: str) -> float:
        return self._holds.get(peer, -math.inf)


def _with_jitter(seconds: float) -> float:
    """Calls that have failed together must not return together, also with a seeded `random`."""
    return seconds * (1 + secrets.randbelow(250) / 1000)
