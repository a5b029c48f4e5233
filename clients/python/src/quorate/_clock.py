"""The measurement of time across a suspend."""

import sys
import time


def _clocks() -> list[float]:
    # The monotonic clock may stop during a suspend, and the wall clock may be set back.
    readings = [time.monotonic(), time.time()]
    if sys.platform == "linux":
        readings.append(time.clock_gettime(time.CLOCK_BOOTTIME))
    return readings


class Stopwatch:
    """Measures the time since its creation, including any time for which the machine slept."""

    def __init__(self) -> None:
        self._began = _clocks()

    def elapsed(self) -> float:
        return max(now - began for now, began in zip(_clocks(), self._began, strict=True))
