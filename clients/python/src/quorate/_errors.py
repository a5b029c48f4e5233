"""The errors of all calls, and their mapping from HTTP responses."""

import json

# The failures that the group stores under a call's key, so that no earlier attempt can apply.
DECIDED = ("refused", "invalid_arguments", "procedure_failed", "procedure_timed_out")


class QuorateError(Exception):
    """A call has failed. A write has changed nothing, unless this is `OutcomeUnknownError`.

    A refusal without a subclass, such as `wrong_kind`, has this class. `code` is the field `error`
    of the peer's response, or None.
    """

    def __init__(self, message: str, code: str | None = None) -> None:
        super().__init__(message)
        self.code = code


class InvalidInputError(QuorateError, ValueError):
    """An option or an argument is invalid, or over a limit."""


class UnauthorizedError(QuorateError):
    """The token is missing or wrong, or does not allow the request."""


class UnavailableError(QuorateError):
    """No peer served the call before the timeout. Retrying is safe."""


class OutcomeUnknownError(QuorateError):
    """The write may have been applied, and may still be. Read before you write again."""


class LostError(QuorateError):
    """The lease, the lock or the claim has ended, or could not be renewed in time."""


class CursorExpiredError(QuorateError):
    """The changes after the cursor are gone. Open a new watch, and read the state again."""


class SplitBrainError(QuorateError):
    """The peers belong to different histories, or to another one than the client has used."""


def closed() -> InvalidInputError:
    return InvalidInputError("the client is closed; create a new one")


def is_interruption(error: BaseException | None) -> bool:
    """Whether a block has ended by a cancellation or an exit, whose cleanup must be brief."""
    return error is not None and not isinstance(error, Exception)


def foreign(why: str) -> QuorateError:
    return QuorateError(f"the response is not from a quorate peer: {why}; check the address")


def refusal(status: int, content: bytes) -> QuorateError:
    """Converts an error response. The error has no code if a proxy has sent the response."""
    try:
        body = json.loads(content)
        code, message = str(body["error"]), f"{body['message']}; {body['hint']}"
    except (ValueError, LookupError, TypeError):
        code, message = None, str(foreign(f"its status is {status}"))
    # The message may quote stored data, and may end up on a terminal.
    message = "".join(it if it.isprintable() else ascii(it)[1:-1] for it in message)
    kind = QuorateError
    if status in (400, 413, 414, 431):
        kind = InvalidInputError
    elif status in (401, 403):
        kind = UnauthorizedError
    elif code in ("lease_not_found", "not_claimed"):
        kind = LostError
    elif code == "gone":
        kind = CursorExpiredError
    elif status in (408, 429, 502, 503, 504) or code == "superseded":
        kind = UnavailableError
    return kind(message, code)
