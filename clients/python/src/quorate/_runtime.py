"""The two ways to wait: blocking with threads, and asyncio with tasks.

The rest of the package is written once, as coroutines that wait only through a `Runtime`. The
coroutines of `Threads` block and never suspend, so `Threads.run` needs no event loop.

Both runtimes use httpx's transports without its client, which would add cookies, proxies from the
environment and a log line per request.

Each stream has a transport of its own. The garbage collector closes a dropped stream at any point
of any thread, and takes the lock of the stream's pool, which that thread must not be holding.
"""

import asyncio
import contextlib
import socket
import ssl
import threading
import weakref
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator
from typing import Any, TypeVar

# httpx would import this during the first call, and a fork at that time would copy a held lock.
import httpcore  # noqa: F401
import httpx

from ._errors import closed
from ._events import Event

T = TypeVar("T")
Work = Coroutine[Any, Any, T]
# Returns False once its event is set, and True if the upload stalls before that.
Watchdog = Callable[[Event], Work[bool]]

# The session limits the calls. A limit here would let long polls delay renewals.
_LIMITS = httpx.Limits(max_connections=None, max_keepalive_connections=128, keepalive_expiry=30)
_STREAM_LIMITS = httpx.Limits(max_keepalive_connections=0)
# How soon a task that has survived its cancellation is cancelled again.
_CANCEL_PAUSE = 0.1


def interrupt(response: httpx.Response) -> None:
    """Ends a read of the response that another thread or task is waiting in."""
    with contextlib.suppress(OSError):
        _shut_down(response.extensions["network_stream"].get_extra_info("socket"))


def _shut_down(connection: Any) -> None:
    with contextlib.suppress(OSError):
        if isinstance(connection, ssl.SSLSocket):
            # The subclass's method first turns TLS off, while another thread may be sending.
            socket.socket.shutdown(connection, socket.SHUT_RDWR)
        else:
            connection.shutdown(socket.SHUT_RDWR)


def _stalled() -> httpx.TimeoutException:
    return httpx.WriteTimeout("the upload has stalled")


class _Uplink:
    """A transport with one connection, so that another thread knows which socket to shut down."""

    def __init__(self, tls: ssl.SSLContext) -> None:
        self.transport = httpx.HTTPTransport(verify=tls, limits=_LIMITS)
        self.socket: socket.socket | None = None


class Threads:
    def __init__(self, tls: ssl.SSLContext) -> None:
        self._tls = tls
        self._transport = httpx.HTTPTransport(verify=tls, limits=_LIMITS)
        self._mutex = threading.RLock()
        self._sockets = weakref.WeakSet[socket.socket]()
        self._uplinks: list[_Uplink] = []
        self._exchanges = 0
        self._is_closed = False

    @staticmethod
    def loop() -> asyncio.AbstractEventLoop | None:
        return None

    @staticmethod
    def run(work: Work[T]) -> T:
        try:
            work.send(None)
        except StopIteration as stop:
            result: T = stop.value
            return result
        raise AssertionError("a blocking call has suspended")

    def spawn(self, work: Work[None]) -> None:
        # A lease that was not released must not keep the interpreter from exiting.
        threading.Thread(target=self.run, args=(work,), name="quorate", daemon=True).start()

    async def shield(self, work: Work[T], undo: Callable[[T], None]) -> T:
        return await work

    async def settle(self) -> None:
        pass

    async def wait(self, event: Event, timeout: float) -> bool:
        if not event.is_set:
            woken = threading.Event()
            event.waiters.add(woken.set)
            try:
                if not event.is_set:
                    woken.wait(min(max(timeout, 0), threading.TIMEOUT_MAX))
            finally:
                event.waiters.discard(woken.set)
        return event.is_set

    async def exchange(self, work: Work[T]) -> T:
        """Runs the only kind of work that may call `open`. `close` interrupts it."""
        with self._mutex:
            self._exchanges += 1
        try:
            return await work
        finally:
            with self._mutex:
                self._exchanges -= 1
                self._close_if_idle()

    async def open(self, request: httpx.Request, is_stream: bool) -> tuple[httpx.Response, Any]:
        transport = self._transport
        if is_stream:
            transport = httpx.HTTPTransport(verify=self._tls, limits=_STREAM_LIMITS)
        request.extensions["trace"] = self._trace
        response = transport.handle_request(request)
        return response, response.iter_raw()

    async def upload(self, request: httpx.Request, stalls: Watchdog) -> tuple[httpx.Response, Any]:
        """Like `open`, but ends when `stalls` says so."""
        uplink, done, has_stalled = self._idle_uplink(), Event(), Event()

        async def supervise() -> None:
            if await stalls(done):
                with self._mutex:
                    if not done.is_set:
                        has_stalled.set()
                        if uplink.socket:
                            _shut_down(uplink.socket)

        def trace(event: str, details: dict[str, Any]) -> None:
            if connection := self._trace(event, details):
                with self._mutex:
                    uplink.socket = connection
                    if has_stalled.is_set:
                        _shut_down(connection)

        request.extensions["trace"] = trace
        self.spawn(supervise())
        try:
            response = uplink.transport.handle_request(request)
        except httpx.TransportError as error:
            was_not_sent = isinstance(error, (httpx.ConnectError, httpx.ConnectTimeout))
            if has_stalled.is_set and not was_not_sent:
                raise _stalled() from None
            raise
        finally:
            with self._mutex:
                done.set()
        return response, self._read_and_reuse(response, uplink)

    def _idle_uplink(self) -> _Uplink:
        with self._mutex:
            return self._uplinks.pop() if self._uplinks else _Uplink(self._tls)

    def _read_and_reuse(self, response: httpx.Response, uplink: _Uplink) -> Iterator[bytes]:
        """Only a response that was read to its end leaves its connection open."""
        yield from response.iter_raw()
        with self._mutex:
            self._uplinks.append(uplink)

    def _trace(self, event: str, details: dict[str, Any]) -> socket.socket | None:
        """Records and returns each new socket, which httpx reveals only with a response."""
        if event in ("connection.connect_tcp.complete", "connection.start_tls.complete"):
            connection: socket.socket = details["return_value"].get_extra_info("socket")
            with self._mutex:
                self._sockets.add(connection)
                if self._is_closed:
                    _shut_down(connection)
            return connection
        return None

    async def read(self, chunks: Iterator[bytes]) -> bytes:
        return next(chunks, b"")

    async def discard(self, response: httpx.Response) -> None:
        response.close()

    async def close(self) -> None:
        with self._mutex:
            self._is_closed = True
            for connection in self._sockets:
                _shut_down(connection)
            self._close_if_idle()

    def _close_if_idle(self) -> None:
        # A descriptor that is closed under another thread could be reused while that thread reads.
        if self._is_closed and not self._exchanges:
            self._transport.close()
            for uplink in self._uplinks:
                uplink.transport.close()


class _Waiter:
    """Resolves a future when any thread calls it.

    Each call of a backlog has a waiter. An `asyncio.Event` and a closure would give the garbage
    collector seven times as many objects to visit.
    """

    __slots__ = ("future",)

    def __init__(self, future: asyncio.Future[None]) -> None:
        self.future = future

    def __call__(self) -> None:
        # A cancelled backlog passes each turn through all its calls. A wake-up is a system call.
        if self.future.done():
            return
        # The loop may be closed.
        with contextlib.suppress(RuntimeError):
            self.future.get_loop().call_soon_threadsafe(self.resolve)

    def resolve(self) -> None:
        if not self.future.done():
            self.future.set_result(None)


class Tasks:
    """The runtime of one event loop."""

    def __init__(self, tls: ssl.SSLContext) -> None:
        self._tls, self._loop = tls, asyncio.get_running_loop()
        self._transport = httpx.AsyncHTTPTransport(verify=tls, limits=_LIMITS)
        self._streams = weakref.WeakSet[httpx.Response]()
        # The event loop holds only weak references to tasks.
        self._tasks: set[asyncio.Task[Any]] = set()
        self._shielded: set[asyncio.Task[Any]] = set()

    @staticmethod
    def loop() -> asyncio.AbstractEventLoop | None:
        return asyncio.get_running_loop()

    @staticmethod
    def run(work: Work[T]) -> Work[T]:
        return work

    def spawn(self, work: Work[T]) -> asyncio.Task[T]:
        task = asyncio.create_task(work, name="quorate")
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    async def shield(self, work: Work[T], undo: Callable[[T], None]) -> T:
        """Finishes `work` even if the caller is cancelled, and then passes its result to `undo`."""

        def finished(task: asyncio.Task[T]) -> None:
            self._shielded.discard(task)
            if not task.cancelled() and task.exception() is None:
                undo(task.result())

        task = self.spawn(work)
        try:
            await asyncio.wait([task])
        except asyncio.CancelledError:
            self._shielded.add(task)
            task.add_done_callback(finished)
            raise
        return _result(task)

    async def settle(self) -> None:
        """Waits for the work whose caller was cancelled."""
        if self._shielded:
            await asyncio.wait(self._shielded)

    async def wait(self, event: Event, timeout: float) -> bool:
        if event.is_set:
            return True
        waiter = _Waiter(self._loop.create_future())
        # A backlog can have thousands of calls, which wait without a timeout.
        has_end = timeout < threading.TIMEOUT_MAX
        timer = self._loop.call_later(timeout, waiter.resolve) if has_end else None
        event.waiters.add(waiter)
        try:
            if not event.is_set:
                await waiter.future
        finally:
            event.waiters.discard(waiter)
            if timer:
                timer.cancel()
        return event.is_set

    async def exchange(self, work: Work[T]) -> T:
        """Runs `work` in a task, because httpx can swallow a cancellation while it connects."""
        task = self.spawn(work)
        try:
            await asyncio.wait([task])
        except asyncio.CancelledError:
            self._cancel(task)
            raise
        return _result(task)

    def _cancel(self, task: asyncio.Task[Any]) -> None:
        task.add_done_callback(lambda it: it.cancelled() or it.exception())
        if task.cancel():
            self._loop.call_later(_CANCEL_PAUSE, self._cancel, task)

    async def open(self, request: httpx.Request, is_stream: bool) -> tuple[httpx.Response, Any]:
        transport = self._transport
        if is_stream:
            transport = httpx.AsyncHTTPTransport(verify=self._tls, limits=_STREAM_LIMITS)
        response = await transport.handle_async_request(request)
        if is_stream:
            self._streams.add(response)
        return response, response.aiter_raw()

    async def upload(self, request: httpx.Request, stalls: Watchdog) -> tuple[httpx.Response, Any]:
        """Like `open`, but ends when `stalls` says so."""
        task, done = self.spawn(self.open(request, False)), Event()
        task.add_done_callback(lambda _: done.set())
        try:
            if await stalls(done) and not task.done():
                raise _stalled()
        except BaseException:
            self._cancel(task)
            raise
        return _result(task)

    async def read(self, chunks: AsyncIterator[bytes]) -> bytes:
        return await anext(chunks, b"")

    async def discard(self, response: httpx.Response) -> None:
        await response.aclose()

    async def close(self) -> None:
        if self._loop is not asyncio.get_running_loop():
            # The sockets of a closed loop are left to the garbage collector.
            with contextlib.suppress(RuntimeError):
                self._loop.call_soon_threadsafe(lambda: self._loop.create_task(self.close()))
            return
        while self._tasks:
            for task in self._tasks:
                self._cancel(task)
            await asyncio.wait(self._tasks)
        for response in list(self._streams):
            await response.aclose()
        await self._transport.aclose()


def _result(task: asyncio.Task[T]) -> T:
    # The caller was not cancelled itself, and must not appear to be.
    if task.cancelled():
        raise closed()
    return task.result()


Runtime = Threads | Tasks
