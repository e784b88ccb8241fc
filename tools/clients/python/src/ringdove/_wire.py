"""One HTTP exchange with a node, on a blocking socket. `_async_wire` has the same for asyncio.

Invariant: a connection is used again only after a whole response.
"""

import json
import socket
import ssl
import time
from dataclasses import dataclass
from typing import Any, NamedTuple

import httptools

CLUSTER = b"ringdove-cluster"
READ_BYTES = 256 << 10
# A node closes a connection that has been idle for a minute, and a NAT may forget it silently.
IDLE_SECONDS = 30.0


class Address(NamedTuple):
    """How to reach a node."""

    host: str
    port: int
    tls_name: str | None  # The name that its certificate must have. None means plain HTTP.

    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"


class Request(NamedTuple):
    address: Address
    data: bytes
    patience: float  # For how many seconds the connection may make no progress.
    wait: float  # How much longer the response may take to begin.


@dataclass(slots=True)
class Response:
    status: int
    headers: dict[bytes, bytes]  # The names are in lower case.
    body: bytes

    def header(self, name: bytes) -> str | None:
        value = self.headers.get(name)
        return None if value is None else value.decode()

    def json(self) -> Any:
        return json.loads(self.body)


@dataclass(slots=True)
class NoResponse:
    cause: Exception
    was_sent: bool


type Answer = Response | NoResponse


class Reader:
    """Collects the responses on one connection."""

    def __init__(self) -> None:
        self.keeps_alive = False
        self._headers: dict[bytes, bytes] = {}
        self._pieces: list[bytes] = []
        self._status = 0
        # The parser calls these built-in methods without entering Python, which matters with 16 headers.
        self.on_header = self._headers.__setitem__
        self.on_body = self._pieces.append
        self._parser = httptools.HttpResponseParser(self)

    def on_message_complete(self) -> None:
        self._status, self.keeps_alive = self._parser.get_status_code(), self._parser.should_keep_alive()

    def feed(self, data: bytes) -> Response | None:
        """Returns the response once it is complete. Empty data is the end of the connection."""
        if not data:
            raise ConnectionError("the connection was closed")
        try:
            self._parser.feed_data(data)
        except (httptools.HttpParserError, httptools.HttpParserUpgrade) as error:
            raise ConnectionError(f"the answer is not HTTP: {error}") from None
        if not self._status:
            return None
        # Only a proxy spells names otherwise.
        headers = self._headers.copy() if CLUSTER in self._headers else {name.lower(): it for name, it in self._headers.items()}
        response = Response(self._status, headers, b"".join(self._pieces))
        self._headers.clear()
        self._pieces.clear()
        self._status = 0
        return response


def is_quiet(connection: socket.socket) -> bool:
    """Whether an idle connection is still open. A write on one that the node has closed would end as unknown."""
    timeout = connection.gettimeout()
    connection.settimeout(0)
    try:
        connection.recv(1)
    except BlockingIOError, ssl.SSLWantReadError:
        return True
    except OSError:
        pass
    finally:
        connection.settimeout(timeout)
    return False


class Connections:
    """The idle connections of a client. Threads may share them."""

    def __init__(self, tls: ssl.SSLContext | None) -> None:
        self._tls = tls
        self._idle: dict[Address, list[tuple[socket.socket, Reader, float]]] = {}

    def exchange(self, request: Request) -> Answer:
        idle = self._idle.setdefault(request.address, [])
        try:
            connection, reader = self._reuse(idle) or (self._open(request), Reader())
        except OSError as error:
            return NoResponse(error, was_sent=False)
        reader.keeps_alive = False
        try:
            if connection.gettimeout() != request.patience + request.wait:
                connection.settimeout(request.patience + request.wait)
            # The timeout of `sendall` is for all data, so a large value could never pass a slow link.
            rest = memoryview(request.data)
            while rest := rest[connection.send(rest) :]:
                pass
            while (response := reader.feed(connection.recv(READ_BYTES))) is None:
                pass
            return response
        except OSError as error:
            return NoResponse(error, was_sent=True)
        finally:
            if reader.keeps_alive:
                idle.append((connection, reader, time.monotonic()))
            else:
                connection.close()

    def _reuse(self, idle: list[tuple[socket.socket, Reader, float]]) -> tuple[socket.socket, Reader] | None:
        while True:
            try:
                connection, reader, since = idle.pop()
            except IndexError:
                return None
            if time.monotonic() - since < IDLE_SECONDS and is_quiet(connection):
                return connection, reader
            connection.close()

    def _open(self, request: Request) -> socket.socket:
        host, port, tls_name = request.address
        connection = socket.create_connection((host, port), request.patience)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if tls_name is None:
            return connection
        assert self._tls is not None
        return self._tls.wrap_socket(connection, server_hostname=tls_name)

    def close(self) -> None:
        idle, self._idle = self._idle, {}
        for connections in list(idle.values()):
            for connection, *_ in list(connections):
                connection.close()

    __del__ = close
