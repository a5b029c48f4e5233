"""The `/v1/kv` routes, whose keys and values are bytes."""

import base64
from typing import Any

from ._calls import Handle, M, method
from ._encoding import segment, to_bytes
from ._errors import InvalidInputError, QuorateError
from ._leases import Lease, expiry
from ._listing import Listing, list_all
from ._runtime import Work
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
    def put(
        self,
        key: str | bytes,
        value: str | bytes,
        *,
        ttl: float | None = None,
        lease: Lease[Any] | str | None = None,
    ) -> Work[bool]:
        """Sets the key, which ends with `ttl` or `lease`. Returns whether it existed."""
        request = Request("PUT", _path(key), expiry(ttl, lease), to_bytes("the value", value))
        return self._write(request, "existed")

    @method
    def delete(self, key: str | bytes) -> Work[bool]:
        """Deletes the key. Returns whether it existed."""
        return self._write(Request("DELETE", _path(key)), "existed")

    @method
    def delete_prefix(self, prefix: str | bytes) -> Work[int]:
        """Deletes the keys with a prefix, which must not be empty. Returns their number."""
        request = Request("DELETE", "/v1/kv", {"prefix": to_bytes("the prefix", prefix)})
        return self._write(request, "deleted")

    async def _write(self, request: Request, field: str) -> Any:
        return (await self._session.call(request)).json()[field]

    @method
    async def items(self, prefix: str | bytes = b"") -> Listing[tuple[bytes, bytes]]:
        """Returns the keys with a prefix and their values."""
        first = Request("GET", "/v1/kv", {"prefix": to_bytes("the prefix", prefix) or None})
        return await list_all(self._session, first, lambda it: (it, kv_key(it, "next")), _entry)

    @method
    async def watch(self, prefix: str | bytes = b"", *, after: str | None = None) -> Watch[M]:
        """Opens a watch of the keys with a prefix, from now or after a cursor."""
        encoded = to_bytes("the prefix", prefix)
        return await Watch[M](self._session, "/v1/watch", encoded, after)._open()


def _entry(item: dict[str, Any]) -> tuple[bytes, bytes]:
    return kv_key(item, "key") or b"", base64.b64decode(item["value"])


def _path(key: str | bytes) -> str:
    if not (encoded := to_bytes("the key", key)):
        raise InvalidInputError("the key is empty; use at least one byte")
    return f"/v1/kv/{segment(encoded)}"
