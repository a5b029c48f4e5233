"""The `/v1/kv` routes, whose keys and values are bytes."""

import base64
from typing import Any

from ._calls import Handle, M, method
from ._encoding import Listing, segment, to_bytes
from ._errors import InvalidInputError, QuorateError
from ._leases import Lease, expiry
from ._session import Request
from ._watch import Watch, kv_key


class Kv(Handle[M]):
    """The map that `quorate put` writes. A str argument stands for its UTF-8."""

    @method
    async def get(self, key: str | bytes) -> bytes | None:
        """Returns the key's value, or None."""
        try:
            return (await self._session.call(Request("GET", _path(key)))).content
        except QuorateError as error:
            if error.code != "not_found":
                raise
            return None

    @method
    async def put(
        self,
        key: str | bytes,
        value: str | bytes,
        *,
        ttl: float | None = None,
        lease: Lease[Any] | str | None = None,
    ) -> bool:
        """Sets the key, which ends with `ttl` or `lease`. Returns whether it existed."""
        request = Request("PUT", _path(key), expiry(ttl, lease), to_bytes("the value", value))
        return bool((await self._session.call(request)).json()["existed"])

    @method
    async def delete(self, key: str | bytes) -> bool:
        """Deletes the key. Returns whether it existed."""
        return bool((await self._session.call(Request("DELETE", _path(key)))).json()["existed"])

    @method
    async def delete_prefix(self, prefix: str | bytes) -> int:
        """Deletes the keys with a prefix, which must not be empty. Returns their number."""
        request = Request("DELETE", "/v1/kv", {"prefix": to_bytes("the prefix", prefix)})
        return int((await self._session.call(request)).json()["deleted"])

    @method
    async def items(self, prefix: str | bytes = b"") -> Listing[tuple[bytes, bytes]]:
        """Returns the keys with a prefix and their values. Each page is a read of its own."""
        parameters: dict[str, Any] = {"prefix": to_bytes("the prefix", prefix) or None}
        items = Listing[tuple[bytes, bytes]]([], "")
        while True:
            page = (await self._session.call(Request("GET", "/v1/kv", parameters))).json()
            items.cursor = items.cursor or page["cursor"]
            for item in page["items"]:
                items.append((kv_key(item, "key") or b"", base64.b64decode(item["value"])))
            parameters["start"] = kv_key(page, "next")
            if parameters["start"] is None:
                return items

    @method
    async def watch(self, prefix: str | bytes = b"", *, after: str | None = None) -> Watch[M]:
        """Opens a watch of the keys with a prefix, from now or after a cursor."""
        encoded = to_bytes("the prefix", prefix)
        return await Watch[M](self._session, "/v1/watch", encoded, after)._open()


def _path(key: str | bytes) -> str:
    if not (encoded := to_bytes("the key", key)):
        raise InvalidInputError("the key is empty; use at least one byte")
    return f"/v1/kv/{segment(encoded)}"
