"""The errors of the client. Each class tells what the failed call has done."""

from collections.abc import Callable
from typing import Any


class Error(Exception):
    """The base of all errors. `code` is the node's error code, or the client's if no node has answered."""

    def __init__(self, message: str, code: str) -> None:
        super().__init__(message)
        self.code = code

    def __reduce__(self) -> tuple[Any, ...]:
        # Process pools pickle errors, and the callbacks of the subclasses hold connections.
        return type(self), (str(self), self.code), {name: it for name, it in vars(self).items() if name[0] != "_"}


class Refused(Error):
    """The request is invalid or not permitted. It had no effect, and repeating it does not help."""


class Unavailable(Error):
    """No node could serve the request in time. It had no effect, and may succeed later."""


def _detached(*_: object) -> Any:
    raise RuntimeError("this error is a copy without a client")


class UnknownOutcome(Error):
    """A write may or may not have happened, and may still happen."""

    _repeat: Callable[[], Any] | None = None

    def retry(self) -> Any:
        """Sends the same write again, under the same operation ID. With asyncio, await the result."""
        if self._repeat is None:
            raise UnknownOutcome(f"a retry could take effect twice, so read the key instead: {self}", self.code)
        return self._repeat()


class Conflict(Error):
    """A key has concurrent values, and the bucket has no `merge`, or they do not fit into one answer."""

    key: str
    siblings: list[Any]
    _replace: Callable[[Any], Any] = _detached

    def resolve(self, value: Any) -> Any:
        """Replaces exactly these siblings with one value. With asyncio, await the result."""
        return self._replace(value)
