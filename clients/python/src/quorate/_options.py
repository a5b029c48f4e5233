"""The checks of a client's options."""

import contextlib
import os
import ssl
from collections.abc import Iterable

import httpx

from ._errors import InvalidInputError

# The client asks all addresses at once.
_ADDRESSES = 64


def base_urls(addresses: str | Iterable[str]) -> list[str]:
    listed = [addresses] if isinstance(addresses, str) else list(addresses)
    if not 1 <= len(listed) <= _ADDRESSES:
        raise InvalidInputError(f"there are {len(listed)} addresses; pass 1 to {_ADDRESSES}")
    return list(dict.fromkeys(map(_base_url, listed)))


def _base_url(address: str) -> str:
    # The message must not repeat a password.
    if "@" in str(address):
        raise InvalidInputError("an address cannot contain a user or a password; pass `token`")
    with contextlib.suppress(httpx.InvalidURL, TypeError, ValueError):
        url = httpx.URL(address if "://" in address else f"http://{address}")
        is_bare = "?" not in address and "#" not in address and "%" not in url.host
        has_port = url.port is None or 0 < url.port < 65536
        if url.scheme in ("http", "https") and url.host and is_bare and has_port:
            return str(url).rstrip("/")
    raise InvalidInputError(f"invalid address {address!r}; use http[s]://HOST:PORT[/PREFIX]")


def bearer(token: str) -> str:
    if not (isinstance(token, str) and token and all("!" <= it <= "~" for it in token)):
        raise InvalidInputError("the token must be visible ASCII characters, without white space")
    return f"Bearer {token}"


def tls_context(ca_file: str | os.PathLike[str] | None, is_used: bool) -> ssl.SSLContext:
    if ca_file is None:
        # Loading the system's roots takes tens of milliseconds.
        return ssl.create_default_context() if is_used else ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    # The file may hold the peer's own certificate in place of its issuer's.
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    try:
        context.load_verify_locations(ca_file)
    except OSError as error:
        message = f"cannot use the CA file {os.fspath(ca_file)!r}: {error}; pass a PEM file"
        raise InvalidInputError(message) from None
    return context
