"""Cases that real peers cannot be made to produce, against scripted servers."""

import asyncio
import contextlib
import json
import logging
import threading
import time
import unittest
import weakref
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from unittest import mock

import httpx
import quorate
from cluster import wait_until
from quorate import AsyncClient, Client

PATIENCE = 90
# A timeout that some transfers exceed, and a value whose upload is probed.
SHORT = 3
LARGE = "x" * 500_000


def error(status, code):
    return status, {"error": code, "message": "refused \x1b[2J", "hint": "none"}


def result(value):
    return 200, {"result": value}


def put(key, index=None):
    line = f"id: g/1/{index}\n" if index else ""
    return f'{line}event: change\ndata: {{"type":"put","key":"{key}","value":1}}\n\n'


def page(key, cursor, following=None, snapshot=None):
    listed = {"items": [{"key": key}], "next": following, "snapshot": snapshot}
    return 200, {"result": listed, "cursor": cursor}


def hang(handler):
    handler.rfile.read(1)


def silent_stream(handler):
    handler.respond(200, ": alive\n\n")
    hang(handler)


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        self.body = self.rfile.read(int(self.headers.get("content-length", 0)))
        server = self.server
        if self.path.endswith("/v1/status"):
            answer = 200, {"genesis": server.genesis, "leader": "a", "behind": server.behind}
        elif self.path.startswith("/v1/clients/") and self.command == "POST":
            server.acknowledged.append(json.loads(self.body))
            answer = 200, {}
        elif self.path.startswith("/v1/clients/"):
            server.released.append(f"{self.command} {self.path.partition('?')[0]}")
            answer = error(404, "no_route")
        elif self.path.startswith("/v1/clients"):
            server.clients += 1
            answer = 200, {"client": f"c{server.clients}"}
        else:
            server.paths.append(self.path)
            server.keys.append(self.headers["quorate-request"])
            server.nonces.append(self.headers["quorate-nonce"])
            answer = server.script.pop(0) if len(server.script) > 1 else server.script[0]
        if callable(answer):
            answer = answer(self)
        if answer:
            self.respond(*answer)

    do_POST = do_PUT = do_DELETE = do_GET

    def do_HEAD(self) -> None:
        self.respond(self.server.probe_status, "")

    def respond(self, status, body, retry_after=None, representation=None):
        self.send_response(status)
        if representation:
            self.send_header("quorate-representation", representation)
        if retry_after:
            self.send_header("retry-after", retry_after)
        self.send_header("quorate-cursor", f"{self.server.genesis}/1/1")
        self.end_headers()
        self.wfile.write((body if isinstance(body, str) else json.dumps(body)).encode())

    def log_message(self, *_):
        pass


class Scripted(unittest.IsolatedAsyncioTestCase):
    def setUp(self):
        # Without a handler, the expected warnings would be printed.
        logger, handler = logging.getLogger("quorate"), logging.NullHandler()
        logger.addHandler(handler)
        self.addCleanup(logger.removeHandler, handler)

    def serve(self, *script, genesis="g"):
        """Answers in the order of `script`, and repeats its end. None closes the connection."""
        server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        server.script, server.genesis = list(script), genesis
        server.paths, server.keys, server.clients = [], [], 0
        server.acknowledged = []
        server.nonces, server.released, server.probe_status = [], [], 200
        server.behind = None
        server.url = f"http://127.0.0.1:{server.server_port}"
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        self.addCleanup(server.server_close)
        self.addCleanup(server.shutdown)
        return server

    def client(self, *servers, timeout=PATIENCE):
        client = Client([it.url for it in servers], timeout=timeout)
        self.addCleanup(client.close)
        return client

    def test_results_are_acknowledged_when_large_or_when_a_write_is_held_back(self):
        def retry(_):
            wait_until("an acknowledgement", lambda: server.acknowledged)
            return result(2)

        server = self.serve(result(1), error(429, "busy"), retry, result({"value": LARGE}))
        with Client(server.url, timeout=PATIENCE) as group:
            self.assertEqual([group.counter("n").add(1) for _ in range(2)], [1, 2])
            group.list("work").pop("front")
            wait_until("another acknowledgement", lambda: len(server.acknowledged) == 2)
        self.assertEqual(server.acknowledged, [{"last": 2, "open": [2]}, {"last": 3, "open": []}])

    def test_the_first_retry_after_a_stopped_peer_has_no_pause(self):
        for stop in (None, error(503, "stopping")):
            client = self.client(self.serve(stop), self.serve(result(1)))
            # With this pause, any backoff would outlast the call.
            with mock.patch("quorate._backoff.PAUSE", 2 * PATIENCE):
                self.assertEqual(client.counter("n").get(), 1)

    def test_a_call_backs_off_and_waits_for_retry_after(self):
        busy, down = (*error(429, "busy"), "1"), error(503, "no_quorum")
        for script, least in [([busy], 1), ([down] * 4, 0.1 + 0.15 + 0.225 + 0.337)]:
            group, began = self.client(self.serve(*script, result(1))), time.monotonic()
            self.assertEqual(group.counter("n").get(), 1)
            self.assertGreaterEqual(time.monotonic() - began, least)

    def test_a_long_retry_after_does_not_cost_a_lease(self):
        granted = (200, {"lease": "ab"})
        server = self.serve(granted, (*error(503, "no_quorum"), "86400"), granted)
        lease = self.client(server).lease(12)
        wait_until("the repeated renewal", lambda: len(server.paths) > 2)
        self.assertIn("keep-alive", server.paths[2])
        self.assertFalse(lease.is_lost)

    def test_retry_after_holds_only_its_own_peer(self):
        def busy(handler):
            handler.server.behind = "it is busy"
            other.behind = None
            return *error(429, "busy"), "86400"

        first, other = self.serve(busy), self.serve(result(1))
        other.behind = "it starts"
        self.assertEqual(self.client(first, other).counter("n").get(), 1)
        self.assertEqual(len(first.paths), 1)

    def test_a_fragile_key_is_escaped_unless_the_peer_lacks_that_form(self):
        done, unknown = (200, {"existed": False}), error(404, "no_such_address")
        server = self.serve(done, done, unknown, done, unknown, done)
        with Client(server.url, timeout=PATIENCE) as group:
            for key, value in [("a/b", ""), ("~#%", ""), ("\0", ""), ("..", LARGE)]:
                group.kv.put(key, value)
        paths = [path.partition("?")[0].removeprefix("/v1/") for path in server.paths]
        self.assertEqual(paths[:2], ["kv/a%2Fb", "escaped/kv/~7E~23~25"])
        self.assertEqual(paths[2:], ["escaped/kv/~00", "kv/%00", "escaped/kv/", "kv/%2E%2E"])

    def test_a_peer_that_is_behind_is_the_last_choice(self) -> None:
        stale, current = self.serve(result(1)), self.serve(result(2))
        stale.behind = "this peer's disk has been full for 9 s"
        self.assertEqual(self.client(stale).counter("c").get(), 1)
        # The survey waits for both peers, however slow the machine is.
        with mock.patch("quorate._survey._GRACE", PATIENCE):
            self.assertEqual(self.client(stale, current).counter("c").get(), 2)

    def test_writes_that_outrun_a_slow_one_take_a_new_registration(self) -> None:
        def after_three_others(_: Handler) -> object:
            for _write in range(3):
                counter.add(1)
            return result(7)

        server = self.serve(after_three_others, result(1))
        counter = self.client(server).counter("c")
        with mock.patch("quorate._session._KEY_WINDOW", 3):
            self.assertEqual(counter.add(1), 7)
        self.assertEqual(server.keys, ["c1/1/1", "c1/2/1", "c1/3/1", "c2/1/1"])
        self.assertEqual(server.released, [])
        counter.add(1)
        self.assertEqual(server.released, ["DELETE /v1/clients/c1"])

    def test_a_retry_keeps_its_key(self):
        server = self.serve(None, (502, "proxy"), error(409, "superseded"), result(1))
        self.assertEqual(self.client(server).counter("c").add(1), 1)
        self.assertEqual(server.keys, ["c1/1/1"] * 4)

    def test_a_download_that_makes_progress_outlasts_the_timeout(self) -> None:
        def slow(handler: Handler) -> None:
            handler.respond(200, "")
            for _ in range(60):
                handler.wfile.write(b"x" * 1000)
                time.sleep(SHORT / 30)

        server = self.serve(slow)
        self.assertEqual(len(self.client(server, timeout=SHORT).kv.get("k")), 60_000)
        self.assertEqual(len(server.paths), 1)

    def test_a_download_that_stalls_is_repeated_even_after_the_timeout(self) -> None:
        def stall(handler: Handler) -> None:
            handler.respond(200, LARGE)
            hang(handler)

        server = self.serve(stall, (200, "whole"))
        self.assertEqual(self.client(server, timeout=SHORT).kv.get("k"), b"whole")

    def test_single_bytes_do_not_hold_a_call(self) -> None:
        def trickle(handler: Handler) -> None:
            handler.respond(200, "")
            with contextlib.suppress(ConnectionError):
                while True:
                    handler.wfile.write(b"x")
                    time.sleep(0.1)

        group = self.client(self.serve(trickle), timeout=1)
        self.assertRaises(quorate.UnavailableError, group.kv.get, "k")

    async def test_an_upload_outlasts_the_timeout_only_while_its_peer_answers_probes(self) -> None:
        def late(_: Handler) -> tuple[int, object]:
            time.sleep(SHORT * 1.5)
            return result(1)

        async def push(url: str) -> list[object]:
            with Client(url, timeout=SHORT) as blocking:
                async with AsyncClient(url, timeout=SHORT) as group:
                    in_thread = asyncio.to_thread(blocking.queue("q").push, LARGE)
                    in_task = group.queue("q").push(LARGE)
                    return await asyncio.gather(in_thread, in_task, return_exceptions=True)

        live, gone = self.serve(late), self.serve(hang)
        gone.probe_status = 502
        pushed, failed = await asyncio.gather(push(live.url), push(gone.url))
        self.assertEqual((pushed, len(live.paths)), ([1, 1], 2))
        self.assertEqual(list(map(type, failed)), [quorate.OutcomeUnknownError] * 2)

    def test_the_retries_of_a_large_request_back_off(self) -> None:
        server, began = self.serve(*[error(503, "no_quorum")] * 4, result(1)), time.monotonic()
        self.assertEqual(self.client(server).queue("q").push(LARGE), 1)
        self.assertGreater(time.monotonic() - began, 1.4)

    def test_an_expired_client_registers_again(self):
        server = self.serve(error(503, "no_quorum"), error(410, "client_expired"), result(1))
        self.assertEqual(self.client(server).counter("c").add(1), 1)
        self.assertEqual(server.keys, ["c1/1/1", "c1/1/1", "c2/1/1"])

    def test_a_write_that_may_be_applied_gets_no_new_key(self):
        for first in (None, error(504, "timeout"), (503, "proxy")):
            server = self.serve(first, error(410, "client_expired"), result(1))
            with self.assertRaises(quorate.OutcomeUnknownError) as raised:
                self.client(server).counter("c").add(1)
            self.assertEqual(server.keys, ["c1/1/1"] * 2)
            self.assertNotIn("\x1b", str(raised.exception))

    def test_a_success_that_cannot_be_read_leaves_the_outcome_unknown(self):
        counter = self.client(self.serve((200, '{"resu'))).counter("c")
        self.assertRaises(quorate.OutcomeUnknownError, counter.add, 1)

    def test_a_suspend_that_stops_the_monotonic_clock_loses_a_lease(self):
        lease = self.client(self.serve((200, {"lease": "ab"}))).lease(3600)
        self.assertFalse(lease.is_lost)
        with mock.patch("time.time", return_value=time.time() + 3600):
            self.assertTrue(lease.is_lost)

    def test_a_suspend_wakes_the_holder_while_a_renewal_hangs(self):
        server = self.serve((200, {"lease": "ab"}), hang, (200, {}))
        lease, now = self.client(server, timeout=600).lease(3600), time.time()
        with mock.patch("time.time", return_value=now + 1000) as wall, ThreadPoolExecutor() as pool:
            lost = pool.submit(lease.lost, 2 * PATIENCE)
            wait_until(
                "the renewal", lambda: len(server.paths) == 2 and lease._keeper._ended.waiters
            )
            wall.return_value = now + 3600
            self.assertIsInstance(lost.result(PATIENCE), quorate.LostError)

    def test_a_listing_starts_again_if_the_peer_lacks_its_snapshot(self):
        old = page("old", "g/1/1", "n", "s1")
        server = self.serve(
            *(old, error(410, "gone"), old, error(400, "malformed")),
            *(page("a", "g/1/2", "n", "s2"), page("b", "g/1/2")),
        )
        keys = self.client(server).set("s").items()
        self.assertEqual((keys, keys.cursor, keys.is_exact), (["a", "b"], "g/1/2", True))
        self.assertNotIn("start", server.paths[-2])
        self.assertIn("start=n&snapshot=s2&", server.paths[-1])

    def test_a_listing_that_never_finds_its_snapshot_goes_on_without_one(self):
        first = page("a", "g/1/1", "n", "s")
        server = self.serve(*[first, error(410, "gone")] * 3, first, page("b", "g/1/2"))
        with self.assertLogs("quorate", "WARNING"):
            keys = self.client(server).set("s").items()
        self.assertEqual((keys, keys.is_exact), (["a", "b"], False))
        self.assertNotIn("snapshot", server.paths[-1])

    def test_a_listing_from_several_cursors_says_so(self):
        server = self.serve(page("a", "g/1/2", "b"), page("b", "g/1/3"))
        with self.assertLogs("quorate", "WARNING"):
            keys = self.client(server).set("s").items()
        self.assertEqual((keys, keys.cursor, keys.is_exact), (["a", "b"], "g/1/2", False))

    def test_a_write_has_one_nonce_and_leaves_a_key_that_is_in_use(self):
        in_use = error(409, "name_in_use")
        server = self.serve(in_use, result(1), None, in_use)
        with self.client(server) as group:
            self.assertEqual(group.counter("c").add(1), 1)
            self.assertRaises(quorate.OutcomeUnknownError, group.counter("c").add, 1)
        self.assertEqual(server.keys, ["c1/1/1", "c2/1/1", "c2/2/2", "c2/2/2"])
        first, _, second, retry = server.nonces
        self.assertRegex(first, "^[0-9a-f]{32}$")
        self.assertEqual((second != first, retry, server.released), (True, second, []))

    def test_a_refused_token_says_nothing_about_an_earlier_attempt(self):
        for status in (401, 403):
            counter = self.client(self.serve(None, error(status, "unauthorized"))).counter("c")
            self.assertRaises(quorate.OutcomeUnknownError, counter.add, 1)
            self.assertRaises(quorate.UnauthorizedError, counter.add, 1)

    def test_close_releases_the_registration_once(self):
        server = self.serve(result(1))
        with self.client(server) as group:
            group.counter("c").add(1)
        group.close()
        self.assertEqual(server.released, ["DELETE /v1/clients/c1"])

    def test_close_wakes_other_threads_and_keeps_the_registration_of_a_write(self):
        server = self.serve(silent_stream, hang)
        group = self.client(server, timeout=600)
        with mock.patch("quorate._watch._SILENCE", 600), ThreadPoolExecutor() as pool:
            changes = pool.submit(list, group.map("m").watch())
            job, added = pool.submit(group.queue("q").claim), pool.submit(group.counter("c").add, 1)
            wait_until("the requests", lambda: len(server.paths) == 3)
            group.close()
            self.assertEqual(changes.result(PATIENCE), [])
            self.assertRaises(quorate.InvalidInputError, job.result, PATIENCE)
            self.assertRaises(quorate.OutcomeUnknownError, added.result, PATIENCE)
        self.assertEqual(server.released, [])

    async def test_close_wakes_other_tasks(self):
        server = self.serve(silent_stream, hang)
        with mock.patch("quorate._watch._SILENCE", 600):
            async with AsyncClient(server.url, timeout=600) as group:
                waits = anext(await group.map("m").watch(), None), group.queue("q").claim()
                ended = asyncio.gather(*waits, group.counter("c").add(1), return_exceptions=True)
                await asyncio.to_thread(wait_until, "the requests", lambda: len(server.paths) == 3)
        kinds = [type(it) for it in await asyncio.wait_for(ended, PATIENCE)]
        self.assertEqual(
            kinds, [type(None), quorate.InvalidInputError, quorate.OutcomeUnknownError]
        )

    def test_an_address_may_have_a_path_prefix(self):
        server = self.serve(result(1))
        with Client(f"{server.url}/db/", timeout=PATIENCE) as group:
            self.assertEqual(group.counter("c").get(), 1)
        self.assertRegex(server.paths[0], "^/db/v1/collections/")

    def test_a_failover_and_its_wait_are_logged(self):
        servers = self.serve(None), self.serve(result(1))
        with mock.patch("quorate._survey._GRACE", PATIENCE), self.assertLogs("quorate") as logs:
            self.client(*servers).counter("c").get()
        self.assertRegex(logs.output[0], "WARNING.*waiting for an available peer")
        self.assertIn(f"failed over from {servers[0].url} to {servers[1].url}", logs.output[1])

    async def test_a_cancelled_call_leaves_its_peer(self):
        hung, other = self.serve(hang), self.serve(result(1))
        with mock.patch("quorate._survey._GRACE", PATIENCE):
            async with AsyncClient([hung.url, other.url], timeout=600) as group:
                read = asyncio.create_task(group.counter("c").get())
                await asyncio.to_thread(wait_until, "the read", lambda: hung.paths)
                read.cancel()
                await asyncio.wait([read])
                self.assertEqual(await asyncio.wait_for(group.counter("c").get(), PATIENCE), 1)

    async def test_a_cancellation_that_httpx_swallows_ends_the_call(self):
        entered = asyncio.Event()

        async def swallow(*_):
            entered.set()
            with contextlib.suppress(asyncio.CancelledError):
                await asyncio.Future()
            await asyncio.Future()

        async with AsyncClient(self.serve(result(1)).url, timeout=600) as group:
            await group.counter("c").get()
            with mock.patch.object(httpx.AsyncHTTPTransport, "handle_async_request", swallow):
                claim = asyncio.create_task(group.queue("q").claim())
                await entered.wait()
                claim.cancel()
                await asyncio.wait([claim], timeout=PATIENCE)
            self.assertTrue(claim.cancelled())

    async def test_a_waiting_call_does_not_keep_its_value_alive(self):
        class Document(dict):
            pass

        server = self.serve(hang)
        async with AsyncClient(server.url, timeout=600) as group:
            document = Document(size=1)
            reference = weakref.ref(document)
            write = asyncio.create_task(group.cell("c").set(document))
            del document
            await asyncio.to_thread(wait_until, "the request", lambda: server.paths)
            self.assertIsNone(reference())
            self.assertFalse(write.done())
            write.cancel()
            await asyncio.wait([write])

    async def test_a_cancelled_block_does_not_wait_for_a_hung_peer(self):
        async def hold():
            async with AsyncClient(server.url, timeout=600) as group, await group.lease(3600):
                raise asyncio.CancelledError

        server = self.serve((200, {"lease": "ab"}), hang)
        done, _ = await asyncio.wait([asyncio.create_task(hold())], timeout=PATIENCE)
        self.assertTrue(done.pop().cancelled())

    def test_a_wait_with_a_limit_ends_at_a_hung_peer(self):
        group, began = self.client(self.serve(hang), timeout=600), time.monotonic()
        self.assertRaises(quorate.UnavailableError, group.lock, "l", wait=0.1)
        self.assertRaises(quorate.UnavailableError, group.queue("q").claim, wait=0.1)
        self.assertLess(time.monotonic() - began, PATIENCE)

    def test_waits_and_watches_outlast_an_outage_at_each_step(self):
        def outage(_):
            offset[0] += 2 * PATIENCE

        offset, clock = [0], lambda: time.monotonic() + offset[0]
        job = result({"id": 3, "value": 1, "deliveries": 1, "lease": "ab"})
        end = 200, f"event: end\ndata: {json.dumps(error(0, 'out_of_contact')[1])}\n\n"
        lock = [
            outage,
            (200, {"lease": "ab"}),
            outage,
            (200, {"token": "3"}),
            error(404, "lease_not_found"),
        ]
        grant = 200, {"lease": "ab"}
        claim = [outage, result(1), outage, result(1), grant, job, (200, {})]
        watch = [end, outage, (200, put("3", 2))]
        for script, wait in [
            (lock, lambda group: group.lock("l", 3600).token),
            (claim, lambda group: group.queue("q").claim(3600).id),
            (watch, lambda group: int(next(group.map("m").watch()).key)),
        ]:
            with (
                mock.patch("quorate._session.monotonic", clock),
                mock.patch("quorate._leases.monotonic", clock),
                mock.patch("quorate._session.Session.pause", mock.AsyncMock()),
            ):
                self.assertEqual(wait(self.client(self.serve(*script))), 3)

    def test_a_key_names_the_lowest_write_in_progress(self):
        server = self.serve(lambda _: result(counter.add(1)), result(1))
        counter = self.client(server).counter("c")
        counter.add(1)
        counter.add(1)
        self.assertEqual(server.keys, ["c1/1/1", "c1/2/1", "c1/3/3"])

    def test_two_histories_are_refused(self):
        servers = self.serve(result(1)), self.serve(result(2), genesis="other")
        with (
            mock.patch("quorate._survey._GRACE", PATIENCE),
            self.assertRaises(quorate.SplitBrainError),
        ):
            self.client(*servers).counter("c").add(1)
        self.assertEqual([it.paths for it in servers], [[], []])

    def test_a_peer_that_restarts_in_another_history_is_refused(self):
        server = self.serve(result(1))
        counter = self.client(server, timeout=3).counter("c")
        counter.get()
        server.genesis = "other"
        with self.assertRaises(quorate.SplitBrainError):
            counter.get()

    def test_a_watch_holds_back_changes_without_an_id(self):
        server = self.serve(
            (200, put("a", 2) + put("b")),
            (200, put("b") + put("c", 3) + "event: reset\ndata: {}\n\n" + put("d") + put("e", 9)),
            error(410, "gone"),
        )
        watch = self.client(server).map("m").watch()
        seen = [(next(watch).key, watch.cursor[-1]) for _ in range(3)]
        self.assertEqual(seen, [("a", "2"), ("b", "2"), ("c", "3")])
        self.assertEqual([next(watch).type for _ in range(3)], ["reset", "put", "put"])
        self.assertIn("from=g%2F1%2F2&", server.paths[1])
        self.assertRaises(quorate.CursorExpiredError, next, watch)

    def test_a_watch_ends_at_a_peer_with_other_types_but_not_at_one_that_names_none(self):
        tags = enumerate(["old", "old", None, "new"], start=2)
        server = self.serve(*[(200, put("a", index), None, tag) for index, tag in tags])
        watch = self.client(server).map("m").watch()
        self.assertEqual([next(watch).key for _ in range(3)], ["a"] * 3)
        self.assertRaisesRegex(quorate.CursorExpiredError, "other types", next, watch)
        self.assertEqual((watch.representation, watch.cursor), ("old", "g/1/4"))

    def test_a_write_leaves_outdated_peers_that_a_survey_prefers(self):
        old = [self.serve(error(503, "outdated_peer")) for _ in range(2)]
        new = self.serve(result(1))
        new.behind = 1000
        with mock.patch("quorate._session.Session.pause", mock.AsyncMock()):
            self.assertEqual(self.client(*old, new).counter("n").add(1), 1)

    def test_a_watch_asks_every_peer_for_discarded_changes(self):
        servers = self.serve(error(410, "gone")), self.serve((200, put("a", 2)))
        with self.client(*servers).map("m").watch(after="g/1/1") as watch:
            self.assertEqual(next(watch).key, "a")

    def test_a_watch_leaves_a_silent_connection(self):
        def stall(handler):
            has_first = "from=g%2F1%2F2&" in handler.path
            handler.respond(200, put("b", 3) if has_first else put("a", 2))
            hang(handler)

        server = self.serve(stall)
        with mock.patch("quorate._watch._SILENCE", 1), self.client(server).map("m").watch() as it:
            self.assertEqual([next(it).key, next(it).key], ["a", "b"])

    def test_a_watch_limits_what_it_holds_back(self):
        server = self.serve((200, put("a") * 100))
        with (
            mock.patch("quorate._watch.RESPONSE_BYTES", 1000),
            self.assertRaises(quorate.CursorExpiredError),
        ):
            next(self.client(server).map("m").watch())

    async def test_a_call_that_is_cancelled_during_the_grant_revokes_the_lease(self):
        job = result({"id": 1, "value": 1, "deliveries": 1, "lease": "ab"})
        for start, before, grant in [
            (lambda group: group.lease(3600), [], (200, {"lease": "ab"})),
            (lambda group: group.queue("q").claim(3600), [result(1), (200, {"lease": "ab"})], job),
        ]:
            arrived, cancelled = threading.Event(), threading.Event()

            def late(_, arrived=arrived, cancelled=cancelled, grant=grant):
                arrived.set()
                cancelled.wait(PATIENCE)
                return grant

            server = self.serve(*before, late, (200, {"revoked": True}))
            async with AsyncClient(server.url, timeout=PATIENCE) as group:
                task = asyncio.create_task(start(group))
                await asyncio.to_thread(arrived.wait, PATIENCE)
                task.cancel()
                with self.assertRaises(asyncio.CancelledError):
                    await task
                cancelled.set()
            self.assertTrue(server.paths[-1].startswith("/v1/leases/ab?"), server.paths)
            self.assertEqual(asyncio.all_tasks(), {asyncio.current_task()})
