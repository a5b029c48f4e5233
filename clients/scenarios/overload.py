"""Offers a group five times its capacity for a minute, through one client."""

import asyncio
import statistics
import time
from collections.abc import Awaitable, Callable

from cluster import PATIENCE, Cluster

FACTOR = 5
SECONDS = 60
# The backlog of the minute is far longer, so calls time out and are retried.
TIMEOUT = 10
BURST = 512
RECOVERY = 5
# A peer converts each element, which makes the group the bottleneck and not the client.
DOCUMENT = [0] * 1000

HEADER = """\
| Client | Capacity/s | Completed (target: 70 %) | Elections | Recovery (target: 5 s) |
|---|---:|---:|---:|---:|"""

Send = Callable[..., Awaitable[int]]


async def offer(send: Send, count: int, over: float = 0) -> int:
    """Starts `count` calls evenly `over` a time, and returns how many have succeeded."""
    within = over or PATIENCE
    return await send("offer", name="load", value=DOCUMENT, count=count, over=over, within=within)


async def timed(send: Send, count: int) -> float:
    began = time.monotonic()
    completed = await offer(send, count)
    return time.monotonic() - began if completed == count else float("inf")


async def recovery(send: Send, normal: float, began: float) -> float:
    """Returns the time until a write and a read take at most three times the `normal` time."""
    while await timed(send, 2) > 3 * normal and time.monotonic() - began < PATIENCE:
        await asyncio.sleep(0.05)
    return time.monotonic() - began


def term(cluster: Cluster) -> int:
    return cluster.ready()[0].ask("/v1/status")["term"]


async def run(cluster: Cluster, name: str, send: Send) -> bool:
    """Prints the client's row, and returns whether it has met the targets."""
    normal = statistics.median([await timed(send, 2) for _ in range(21)])
    capacity = BURST / min([await timed(send, BURST) for _ in range(3)])
    before = term(cluster)
    end = time.monotonic() + SECONDS
    share = await offer(send, int(FACTOR * capacity * SECONDS), SECONDS) / SECONDS / capacity
    recovered = await recovery(send, normal, end)
    elections = term(cluster) - before
    row = f"| {name} | {capacity:,.0f} | {share:.0%} | {elections} | {recovered:.1f} s |"
    print(row, flush=True)
    return share >= 0.7 and elections == 0 and recovered <= RECOVERY
