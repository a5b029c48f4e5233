"""The choice of a peer by the status of all peers, which never chooses between two histories."""

from collections.abc import Callable
from time import monotonic
from typing import Any

from ._errors import QuorateError, SplitBrainError, UnavailableError
from ._events import Event
from ._runtime import Runtime, Work

# How long the other peers are awaited once one has sent its status.
_GRACE = 0.5

Status = dict[str, Any]


class Survey:
    """One request to each peer. Calls share it, and it continues if they are cancelled.

    After `failed`, the first other peer that continues the history `genesis` is taken at once, so
    that a peer that hangs is not awaited a second time.
    """

    def __init__(self, peers: list[str], failed: str | None, genesis: str | None) -> None:
        self._peers, self._failed, self._genesis = peers, failed, genesis
        # Each peer's status, or why it has sent none.
        self._results: dict[str, Status | str] = {}
        self._answered, self._decided = Event(), Event()
        self._began = monotonic()
        self._grace_end: float | None = None

    def start(self, runtime: Runtime, ask: Callable[[str], Work[Status]]) -> "Survey":
        for peer in self._peers:
            runtime.spawn(self._record(peer, ask))
        return self

    async def _record(self, peer: str, ask: Callable[[str], Work[Status]]) -> None:
        result: Status | str = f"{peer} did not respond"
        try:
            result = await ask(peer)
            # On a slow link, the other peers need about as long as the first one.
            now = monotonic()
            self._grace_end = self._grace_end or now + max(_GRACE, now - self._began)
        except UnavailableError as error:
            result = str(error)
        except QuorateError as error:
            result = f"{peer}: {error}"
        finally:
            self._results[peer] = result
            if len(self._results) == len(self._peers) or self._can_replace(peer, result):
                self._decided.set()
            if self._decided.is_set or self._grace_end:
                self._answered.set()

    def _can_replace(self, peer: str, status: Status | str) -> bool:
        return (
            peer != self._failed
            and isinstance(status, dict)
            and self._genesis is not None
            and status.get("genesis") == self._genesis
            and not status.get("conflict")
            and not any(_rank(status))
        )

    async def wait(self, runtime: Runtime, timeout: float) -> None:
        """Waits for the first status for at most `timeout`, and then briefly for the others."""
        if await runtime.wait(self._answered, timeout):
            await runtime.wait(self._decided, (self._grace_end or 0) - monotonic())

    def choose(self) -> tuple[str, str | None]:
        """Returns the first of the best peers that have responded, and the peers' history."""
        results = {it: self._results.get(it, f"{it} did not respond") for it in self._peers}
        statuses = {peer: it for peer, it in results.items() if isinstance(it, dict)}
        for peer, status in statuses.items():
            if self._can_replace(peer, status):
                return peer, self._genesis
        if not statuses:
            raise UnavailableError("; ".join(map(str, results.values())))
        histories = {peer: it["genesis"] for peer, it in statuses.items() if it.get("genesis")}
        conflicts = {it["conflict"] for it in statuses.values() if it.get("conflict")}
        if conflicts or len(set(histories.values())) > 1:
            found = [f"{peer} has {genesis!r}" for peer, genesis in histories.items()]
            found += [f"a peer reports {genesis!r}" for genesis in conflicts]
            raise SplitBrainError(
                f"the peers belong to different histories: {', '.join(found)}; "
                "compare them with `quorate status`"
            )
        best = min(statuses, key=lambda peer: _rank(statuses[peer]))
        return best, next(iter(histories.values()), None)


def _rank(status: Status) -> tuple[bool, ...]:
    """Returns a peer's faults, the worst first. A lower rank is better."""
    return not _has_quorum(status), not status.get("genesis"), bool(status.get("behind"))


def _has_quorum(status: Status) -> bool:
    return bool(status.get("leader")) and not (status.get("standstill") or status.get("poisoned"))
