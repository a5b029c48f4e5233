"""A spelling of paths that no reverse proxy rewrites.

A proxy may decode a path, merge its slashes, resolve its dot segments, and refuse a zero byte. A
key in a path would then differ from the same key in a batch. The escaped form has `~` in place of
`%`, which leaves the proxy nothing to decode. Releases up to 0.1.4 lack that form.
"""

import re

# A path without a key, which gets 400 from a peer that has the escaped form.
PROBE = "/v1/escaped/kv/"

_ENCODED = re.compile(r"/v1/(kv|locks|elections|collections|procedures)/([^?%]*%[^?]*)(.*)")
_FRAGILE = re.compile(r"(^|/)\.{0,2}(/|$)|%([01]|2[0235]|3[BCEF]|5C|60|7F)")


def escape(target: str) -> str | None:
    """Returns the escaped form of a path and its query, if a proxy could change the path."""
    if not (found := _ENCODED.match(target)):
        return None
    route, rest, query = found.groups()
    would_split = route in ("collections", "procedures") and "%2F" in rest
    if not (would_split or _FRAGILE.search(rest.replace("%2F", "/").replace("%2E", "."))):
        return None
    return f"/v1/escaped/{route}/{rest.replace('~', '%7E').replace('%', '~')}{query}"
