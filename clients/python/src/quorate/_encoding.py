"""Conversions between Python's values and those of the HTTP API."""

import base64
import dataclasses
import enum
import json
import math
from typing import Any, Final, TypeVar
from urllib.parse import quote

from ._errors import InvalidInputError, foreign

_NAME_BYTES = 128
_LONGEST_TIME = 3650 * 86400
_ENCODER = json.JSONEncoder(ensure_ascii=False, allow_nan=False, separators=(",", ":"))


class _Absent(enum.Enum):
    ABSENT = enum.auto()

    def __repr__(self) -> str:
        return "ABSENT"


ABSENT: Final = _Absent.ABSENT
"""Stands for no value, because None is JSON's null and can be stored."""


@dataclasses.dataclass(frozen=True, kw_only=True)
class Item:
    """An item of a collection. A field that does not apply is None."""

    key: Any = None
    value: Any = None
    priority: Any = None
    id: int | None = None
    deliveries: int | None = None
    lease: str | None = None
    modified: str | None = None


Record = TypeVar("Record", bound=Item)


def record(kind: type[Record], fields: dict[str, Any]) -> Record:
    """Decodes the `_base64` fields, and ignores the fields that a later release adds."""
    known: dict[str, Any] = {}
    for name, value in fields.items():
        plain = name.removesuffix("_base64")
        if plain in kind.__dataclass_fields__:
            known[plain] = value if plain == name else base64.b64decode(value)
    return kind(**known)


def dump(value: object) -> bytes:
    """Encodes JSON, and refuses everything that would be read back as another value."""
    try:
        content = _ENCODER.encode(value).encode()
    except (TypeError, ValueError, RecursionError) as error:
        raise InvalidInputError(
            f"an argument is not JSON: {error}; use None, bool, int, finite float, Unicode text, "
            "list and dict"
        ) from None
    # The walk is slower than the encoder, so it ends once no further dict can exist.
    pending, unchecked = [value], content.count(b"{")
    while pending and unchecked:
        item = pending.pop()
        if isinstance(item, dict):
            unchecked -= 1
            for name in item:
                if not isinstance(name, str):
                    raise InvalidInputError(f"the dict key {name!r} is not a str; convert it")
            pending.extend(item.values())
        elif isinstance(item, (list, tuple)):
            pending.extend(item)
    return content


def merge(*objects: bytes) -> bytes:
    """Returns one JSON object with the fields of several, each of which is a result of `dump`."""
    return b"{%s}" % b",".join(it[1:-1] for it in objects if it != b"{}")


def load(content: bytes) -> dict[str, Any]:
    try:
        body = json.loads(content)
    except ValueError:
        body = None
    if not isinstance(body, dict):
        raise foreign("it is not a JSON object")
    return body


def to_bytes(what: str, value: object) -> bytes:
    if isinstance(value, (bytes, bytearray, memoryview)):
        return bytes(value)
    if not isinstance(value, str):
        raise InvalidInputError(f"{what} has the type {type(value).__name__}; pass a str")
    try:
        return value.encode()
    except UnicodeEncodeError:
        raise InvalidInputError(f"{what} contains a lone surrogate; pass valid Unicode") from None


def text(what: str, value: object) -> str:
    if not isinstance(value, str):
        raise InvalidInputError(f"{what} has the type {type(value).__name__}; pass a str")
    return value


def key_field(key: str | bytes) -> dict[str, Any]:
    if isinstance(key, bytes):
        return {"key_base64": base64.b64encode(key).decode()}
    return {"key": text("the key", key)}


def segment(value: bytes) -> str:
    """Encodes one segment of a path. Unencoded, `.` and `..` would be relative paths."""
    return quote(value, safe="") if value.strip(b".") else "%2E" * len(value)


def name_segment(name: str) -> str:
    encoded = to_bytes("the name", text("the name", name))
    if name in ("", ".", "..") or len(encoded) > _NAME_BYTES:
        raise InvalidInputError(
            f"invalid name {name[:_NAME_BYTES]!r}: use 1 to {_NAME_BYTES} bytes, and not . or .."
        )
    return segment(encoded)


def query(parameters: dict[str, Any]) -> str:
    """Encodes the parameters that are not None, each followed by `&`."""
    encoded = ""
    for name, value in parameters.items():
        if value is not None:
            raw = to_bytes(f"the {name}", value if isinstance(value, (str, bytes)) else str(value))
            encoded += f"{name}={quote(raw, safe='')}&"
    return encoded


def seconds(what: str, value: float, least: float = 0, most: float = _LONGEST_TIME) -> float:
    if isinstance(value, bool) or not isinstance(value, (int, float)) or not least <= value <= most:
        raise InvalidInputError(f"{what} is {value!r}, but must be {least} to {most} seconds")
    return value


def duration(what: str, value: float | None) -> str | None:
    return None if value is None else f"{math.ceil(seconds(what, value) * 1000)}ms"
