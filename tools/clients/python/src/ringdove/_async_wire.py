"""One HTTP exchange with a node, on an event loop.

Invariant: a connection is used again only after a whole response.
"""

import asyncio
import ssl

from ._wire import IDLE_SECONDS, Address, Answer, NoResponse, Reader, Request


class _Connection(asyncio.Protocol):
    transport: asyncio.Transport

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self.reader = Reader()
        self.used_at = 0.0
        self._loop = loop
        self._answer: asyncio.Future[Answer] | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._received = 0

    def send(self, request: Request) -> asyncio.Future[Answer]:
        self.reader.keeps_alive = False
        self._answer = self._loop.create_future()
        self.transport.write(request.data)
        self._timer = self._loop.call_later(request.patience + request.wait, self._check, request.patience, self._progress())
        return self._answer

    def data_received(self, data: bytes) -> None:
        self._received += len(data)
        try:
            if self._answer is None:
                raise ConnectionError("an answer came without a request")
            if (response := self.reader.feed(data)) is not None:
                self._finish(response)
        except ConnectionError as error:
            self._fail(error)

    def connection_lost(self, exc: Exception | None) -> None:
        self._fail(exc or ConnectionError("the connection was closed"))

    def _progress(self) -> int:
        return self._received - self.transport.get_write_buffer_size()

    def _check(self, patience: float, before: int) -> None:
        # A large value may take any time, as long as it keeps moving.
        if self._progress() == before:
            self._fail(TimeoutError("timed out"))
        else:
            self._timer = self._loop.call_later(patience, self._check, patience, self._progress())

    def _fail(self, cause: Exception) -> None:
        self.transport.abort()
        self._finish(NoResponse(cause, was_sent=True))

    def _finish(self, answer: Answer) -> None:
        if self._timer is not None:
            self._timer.cancel()
        if self._answer is not None and not self._answer.done():
            self._answer.set_result(answer)
        self._answer = self._timer = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = transport  # type: ignore[assignment]  # uvloop's transports have other base classes.


class AsyncConnections:
    """The idle connections of a client on one loop."""

    def __init__(self, loop: asyncio.AbstractEventLoop, tls: ssl.SSLContext | None) -> None:
        self._loop = loop
        self._tls = tls
        self._idle: dict[Address, list[_Connection]] = {}

    async def exchange(self, request: Request) -> Answer:
        idle = self._idle.setdefault(request.address, [])
        try:
            connection = self._reuse(idle) or await self._open(request)
        except OSError as error:
            return NoResponse(error, was_sent=False)
        try:
            return await connection.send(request)
        finally:
            if connection.reader.keeps_alive and self._idle.get(request.address) is idle:
                connection.used_at = self._loop.time()
                idle.append(connection)
            else:
                connection.transport.abort()

    def _reuse(self, idle: list[_Connection]) -> _Connection | None:
        while idle:
            connection = idle.pop()
            if not connection.transport.is_closing() and self._loop.time() - connection.used_at < IDLE_SECONDS:
                return connection
            connection.transport.abort()
        return None

    async def _open(self, request: Request) -> _Connection:
        host, port, name = request.address
        connection, tls = _Connection(self._loop), self._tls if name else None
        async with asyncio.timeout(request.patience):
            await self._loop.create_connection(lambda: connection, host, port, ssl=tls, server_hostname=name)
        return connection

    def close(self) -> None:
        while self._idle:
            for connection in self._idle.popitem()[1]:
                connection.transport.abort()
