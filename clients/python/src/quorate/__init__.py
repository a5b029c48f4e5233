"""A client for Quorate groups: `Client` blocks, and `AsyncClient` is for asyncio."""

from ._calls import Async, Condition, Step, Sync
from ._client import AsyncClient, Client, CollectionInfo, TransactionResult
from ._collections import Cell, Counter, Exchange, List, Map, Once, PriorityQueue, Queue, Set
from ._encoding import ABSENT, Item
from ._errors import (
    CursorExpiredError,
    InvalidInputError,
    LostError,
    OutcomeUnknownError,
    QuorateError,
    SplitBrainError,
    UnauthorizedError,
    UnavailableError,
)
from ._kv import Kv
from ._leases import Claim, Lease, Lock
from ._listing import Listing
from ._watch import Change, Watch

__all__ = [
    "ABSENT",
    "Async",
    "AsyncClient",
    "Cell",
    "Change",
    "Claim",
    "Client",
    "CollectionInfo",
    "Condition",
    "Counter",
    "CursorExpiredError",
    "Exchange",
    "InvalidInputError",
    "Item",
    "Kv",
    "Lease",
    "List",
    "Listing",
    "Lock",
    "LostError",
    "Map",
    "Once",
    "OutcomeUnknownError",
    "PriorityQueue",
    "Queue",
    "QuorateError",
    "Set",
    "SplitBrainError",
    "Step",
    "Sync",
    "TransactionResult",
    "UnauthorizedError",
    "UnavailableError",
    "Watch",
]
