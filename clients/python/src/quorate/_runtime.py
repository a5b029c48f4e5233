"""The two ways to wait: blocking with threads, and asyncio with tasks.

The rest of the package is written once, as coroutines that wait only through a `Runtime`. The
coroutines of `Threads` block and never suspend, so `Threads.run` needs no event loop.

Both runtimes use httpx's transports without its client, which would add cookies, proxies from the
environment and a log line per request.
"""

import asyncio
import contextlib
import socket
import ssl
import threading
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator
from typing import Any, TypeVar

import httpx

T = TypeVar("T")
Work = Coroutine[Any, Any, T]

# The session limits the calls. A limit here would let long polls and watches delay renewals.
_LIMITS = httpx.Limits(max_connections=None, max_keepalive_connections=128, keepalive_expiry=30)


def interrupt(response: httpx.Response) -> None:
    """Ends a read of the response that another thread or task is waiting in."""
    with contextlib.suppress(OSError):
        response.extensions["network_stream"].get_extra_info("socket").shutdown(socket.SHUT_RDWR)


class Threads:
    def __init__(self, tls: ssl.SSLContext) -> None:
        self._transport = httpx.HTTPTransport(verify=tls, limits=_LIMITS)

    def run(self, work: Work[T]) -> T:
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

    def event(self) -> Any:
        return threading.Event()

    async def wait(self, event: threading.Event, timeout: float) -> bool:
        return event.wait(max(timeout, 0))

    def semaphore(self, count: int) -> Any:
        return _BlockingSemaphore(count)

    async def open(self, request: httpx.Request) -> tuple[httpx.Response, Any]:
        response = self._transport.handle_request(request)
        return response, response.iter_raw()

    async def read(self, chunks: Iterator[bytes]) -> bytes:
        return next(chunks, b"")

    async def discard(self, response: httpx.Response) -> None:
        response.close()

    async def close(self) -> None:
        self._transport.close()


class _BlockingSemaphore(threading.Semaphore):
    async def __aenter__(self) -> None:
        self.acquire()

    async def __aexit__(self, *_: object) -> None:
        self.release()


class Tasks:
    def __init__(self, tls: ssl.SSLContext) -> None:
        self._transport = httpx.AsyncHTTPTransport(verify=tls, limits=_LIMITS)
        # The event loop holds only weak references to tasks.
        self._tasks: set[asyncio.Task[Any]] = set()
        self._shielded: set[asyncio.Task[Any]] = set()

    def run(self, work: Work[T]) -> Work[T]:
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
        return task.result()

    async def settle(self) -> None:
        """Waits for the work whose caller was cancelled."""
        if self._shielded:
            await asyncio.wait(self._shielded)

    def event(self) -> Any:
        return asyncio.Event()

    async def wait(self, event: asyncio.Event, timeout: float) -> bool:
        # Before Python 3.12, `asyncio.wait_for` can swallow a cancellation.
        waiter = self.spawn(event.wait())
        try:
            await asyncio.wait([waiter], timeout=max(timeout, 0))
        finally:
            waiter.cancel()
        return event.is_set()

    def semaphore(self, count: int) -> Any:
        return asyncio.Semaphore(count)

    async def open(self, request: httpx.Request) -> tuple[httpx.Response, Any]:
        response = await self._transport.handle_async_request(request)
        return response, response.aiter_raw()

    async def read(self, chunks: AsyncIterator[bytes]) -> bytes:
        return await anext(chunks, b"")

    async def discard(self, response: httpx.Response) -> None:
        await response.aclose()

    async def close(self) -> None:
        # httpx can swallow a cancellation that arrives while it connects.
        while self._tasks:
            for task in self._tasks:
                task.cancel()
            await asyncio.wait(self._tasks, timeout=0.1)
        await self._transport.aclose()


Runtime = Threads | Tasks
