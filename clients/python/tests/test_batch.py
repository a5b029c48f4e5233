"""Batches, against a scripted server that holds two requests open."""

import asyncio
import contextlib
import json
import re
import threading
import unittest
from collections.abc import Callable
from http.server import ThreadingHTTPServer
from typing import Any
from unittest import mock

import quorate
from cluster import wait_until
from test_mock import PATIENCE, Handler, error, hang, result


def message(index: int, status: int, body: object) -> str:
    text = json.dumps(body)
    return f"{index} {status} {len(text)}\nquorate-cursor: g/1/1\n\n{text}\n"


class Batches(unittest.IsolatedAsyncioTestCase):
    async def start(self, on_batch: Callable[[Any], Any]) -> Any:
        """Returns a counter whose next writes wait in a batch until `self.release` is set."""
        release = self.release = threading.Event()
        batches = self.batches = []

        def answer(handler: Any) -> Any:
            if handler.path == "/v1/batch":
                batches.append(handler.body.decode())
                return on_batch(handler)
            if "/held/" in handler.path:
                release.wait(PATIENCE)
            return result(0)

        server = self.server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        vars(server).update(script=[answer], genesis="g", behind=None, clients=0)
        vars(server).update(paths=[], keys=[], nonces=[], released=[])
        # A closed client breaks the connections of the requests that are held.
        server.handle_error = lambda *_: None
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        stack = contextlib.AsyncExitStack()
        self.addAsyncCleanup(stack.aclose)
        stack.callback(server.server_close)
        stack.callback(server.shutdown)
        stack.enter_context(mock.patch.multiple("quorate._batch", _WAIT=PATIENCE, _PAUSE=PATIENCE))
        stack.enter_context(mock.patch("quorate._log.LOG.disabled", True))
        self.client = quorate.AsyncClient(f"127.0.0.1:{server.server_port}", timeout=PATIENCE)
        held = [self.client.counter("held").add(1) for _ in range(2)]
        stack.push_async_callback(asyncio.wait, [asyncio.gather(*held, return_exceptions=True)])
        stack.push_async_callback(self.client.close)
        stack.callback(release.set)
        await asyncio.to_thread(wait_until, "two requests", lambda: len(server.paths) == 2)
        return self.client.counter("c")

    async def queue(self, counter: Any, count: int) -> list[asyncio.Task[int]]:
        tasks = [asyncio.create_task(counter.add(delta)) for delta in range(count)]
        # Each task joins the batch in its first step.
        await asyncio.sleep(0)
        return tasks

    async def test_each_operation_ends_by_itself_and_a_cancelled_one_is_not_sent(self) -> None:
        def all_but_the_first(handler: Any) -> None:
            refusals = message(2, *error(403, "missing_right")) + message(3, 421, "")
            handler.respond(200, refusals + message(1, *result(7)))
            hang(handler)

        counter = await self.start(all_but_the_first)
        slow, served, refused, alone, cancelled = await self.queue(counter, 5)
        cancelled.cancel()
        self.release.set()
        self.assertEqual([await served, await alone], [7, 0])
        with self.assertRaises(quorate.UnauthorizedError):
            await refused
        self.assertEqual(re.findall(r'"delta":(\d)', "".join(self.batches)), list("0123"))
        await self.client.close()
        with self.assertRaises(quorate.OutcomeUnknownError):
            await slow

    async def test_the_writes_of_a_failed_batch_are_sent_alone_with_their_keys(self) -> None:
        for failure in [error(404, "no_such_address"), (501, "proxy"), (200, "page\n\n"), None]:
            tasks = await self.queue(await self.start(lambda _, failure=failure: failure), 3)
            self.release.set()
            self.assertEqual(await asyncio.gather(*tasks), [0, 0, 0])
            (batch,) = self.batches
            self.assertCountEqual(re.findall("quorate-request: (.*)", batch), self.server.keys[3:])
            self.assertCountEqual(re.findall("quorate-nonce: (.*)", batch), self.server.nonces[3:])

    async def test_the_writes_of_a_busy_batch_wait_and_batching_goes_on(self) -> None:
        counter = await self.start(lambda _: (*error(429, "busy"), "86400"))
        with mock.patch("quorate._batch._WAIT", 0):
            tasks = await self.queue(counter, 3)
            with mock.patch("quorate._log.Warnings.log") as log:
                await asyncio.to_thread(wait_until, "three refusals", lambda: log.call_count >= 3)
            tasks += await self.queue(counter, 3)
            await asyncio.to_thread(wait_until, "another batch", lambda: len(self.batches) == 2)
        self.assertEqual(self.server.paths[2:], ["/v1/batch"] * 2)
        await self.client.close()
        await asyncio.gather(*tasks, return_exceptions=True)

    async def test_batching_goes_on_at_a_peer_without_a_quorum(self) -> None:
        counter = await self.start(lambda _: error(503, "out_of_contact"))
        with mock.patch("quorate._batch._WAIT", 0), mock.patch("quorate._backoff.PAUSE", 86400):
            tasks = await self.queue(counter, 3)
            with mock.patch("quorate._log.Warnings.log") as log:
                await asyncio.to_thread(wait_until, "three refusals", lambda: log.call_count >= 3)
            tasks += await self.queue(counter, 3)
            await asyncio.to_thread(wait_until, "another batch", lambda: len(self.batches) == 2)
        await self.client.close()
        await asyncio.gather(*tasks, return_exceptions=True)

    async def test_a_write_that_is_queued_at_the_close_is_surely_not_applied(self) -> None:
        tasks = await self.queue(await self.start(hang), 2)
        await self.client.close()
        for failure in await asyncio.gather(*tasks, return_exceptions=True):
            self.assertIsInstance(failure, quorate.QuorateError)
            self.assertNotIsInstance(failure, quorate.OutcomeUnknownError)
        self.assertEqual(self.batches, [])
