"""The reading of all pages of a listing from one snapshot."""

import dataclasses
from collections.abc import Callable, Iterable
from typing import Any, TypeVar

from ._errors import CursorExpiredError, InvalidInputError
from ._session import Request, Session

T = TypeVar("T")
# Returns the object that has `items`, and the start of the next page, from a response.
OpenPage = Callable[[dict[str, Any]], tuple[dict[str, Any], Any]]

# The most items that a peer puts into a page. A listing of one page needs no snapshot.
_PAGE_ITEMS = 10_000
# A failover costs one restart. Behind a load balancer that changes the peer for each page, no
# number would do, so the listing then goes on without a snapshot.
_RESTARTS = 3


class Listing(list[T]):
    """A list of all items. Pass `cursor` to `watch` as `after` to get every later change.

    `is_exact` says that the items are the state at `cursor`. It is false if the peer kept no
    snapshot, and a write came between two pages. The watch may then repeat changes.
    """

    def __init__(self, items: Iterable[T], cursor: str) -> None:
        super().__init__(items)
        self.cursor = cursor
        self.is_exact = True


async def list_all(
    session: Session, first: Request, open_page: OpenPage, convert: Callable[[Any], T]
) -> Listing[T]:
    items, restarts = Listing[T]([], ""), 0
    position: dict[str, Any] = {}
    while True:
        parameters = first.parameters | position | {"limit": _PAGE_ITEMS}
        try:
            body = (await session.call(dataclasses.replace(first, parameters=parameters))).json()
        except (CursorExpiredError, InvalidInputError) as error:
            # A peer of release 0.1.2 or earlier refuses the parameter as malformed.
            if not (position.get("snapshot") and error.code):
                raise
            items, position, restarts = Listing[T]([], ""), {}, restarts + 1
            continue
        page, start = open_page(body)
        items.cursor = items.cursor or body["cursor"]
        items.is_exact &= body["cursor"] == items.cursor
        items.extend(map(convert, page["items"]))
        snapshot = page.get("snapshot") if restarts < _RESTARTS else None
        position = {"start": start, "snapshot": snapshot}
        if start is None:
            if not items.is_exact:
                session.warnings.log("the pages of %s have different cursors", first.path)
            return items
