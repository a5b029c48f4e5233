"""Cases that real peers cannot be made to produce, against scripted servers."""

import asyncio
import json
import threading
import time
import unittest
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from unittest import mock

import quorate
from quorate import AsyncClient, Client

PATIENCE = 90


def error(status, code):
    return status, {"error": code, "message": "refused \x1b[2J", "hint": "none"}


def result(value):
    return 200, {"result": value}


def put(key, index=None):
    line = f"id: g/1/{index}\n" if index else ""
    return f'{line}event: change\ndata: {{"type":"put","key":"{key}","value":1}}\n\n'


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        self.rfile.read(int(self.headers.get("content-length", 0)))
        server = self.server
        if self.path == "/v1/status":
            answer = 200, {"genesis": server.genesis, "leader": "a"}
        elif self.path.startswith("/v1/clients"):
            server.clients += 1
            answer = 200, {"client": f"c{server.clients}"}
        else:
            server.paths.append(self.path)
            server.keys.append(self.headers["quorate-request"])
            answer = server.script.pop(0) if len(server.script) > 1 else server.script[0]
        if callable(answer):
            answer = answer(self)
        if answer:
            self.respond(*answer)

    do_POST = do_DELETE = do_GET

    def respond(self, status, body):
        self.send_response(status)
        self.send_header("quorate-cursor", f"{self.server.genesis}/1/1")
        self.end_headers()
        self.wfile.write((body if isinstance(body, str) else json.dumps(body)).encode())

    def log_message(self, *_):
        pass


class Scripted(unittest.IsolatedAsyncioTestCase):
    def serve(self, *script, genesis="g"):
        """Answers in the order of `script`, and repeats its end. None closes the connection."""
        server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        server.script, server.genesis = list(script), genesis
        server.paths, server.keys, server.clients = [], [], 0
        server.url = f"http://127.0.0.1:{server.server_port}"
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        self.addCleanup(server.server_close)
        self.addCleanup(server.shutdown)
        return server

    def client(self, *servers, timeout=PATIENCE):
        client = Client([it.url for it in servers], timeout=timeout)
        self.addCleanup(client.close)
        return client

    def test_a_retry_keeps_its_key(self):
        server = self.serve(None, (502, "proxy"), error(409, "superseded"), result(1))
        self.assertEqual(self.client(server).counter("c").add(1), 1)
        self.assertEqual(server.keys, ["c1/1/1"] * 4)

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
        with mock.patch("quorate._session.time", return_value=time.time() + 3600):
            self.assertTrue(lease.is_lost)

    def test_a_listing_has_the_cursor_of_its_first_page(self):
        def page(key, following, cursor):
            return 200, {"result": {"items": [{"key": key}], "next": following}, "cursor": cursor}

        server = self.serve(page("a", "b", "g/1/2"), page("b", None, "g/1/3"))
        keys = self.client(server).set("s").items()
        self.assertEqual((keys, keys.cursor), (["a", "b"], "g/1/2"))

    def test_a_key_names_the_lowest_write_in_progress(self):
        server = self.serve(lambda _: result(counter.add(1)), result(1))
        counter = self.client(server).counter("c")
        counter.add(1)
        counter.add(1)
        self.assertEqual(server.keys, ["c1/1/1", "c1/2/1", "c1/3/3"])

    def test_two_histories_are_refused(self):
        servers = self.serve(result(1)), self.serve(result(2), genesis="other")
        with (
            mock.patch("quorate._session._SURVEY_GRACE", PATIENCE),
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

    def test_a_watch_asks_every_peer_for_discarded_changes(self):
        servers = self.serve(error(410, "gone")), self.serve((200, put("a", 2)))
        with self.client(*servers).map("m").watch(after="g/1/1") as watch:
            self.assertEqual(next(watch).key, "a")

    def test_a_watch_leaves_a_silent_connection(self):
        def hang(handler):
            has_first = "from=g%2F1%2F2&" in handler.path
            handler.respond(200, put("b", 3) if has_first else put("a", 2))
            handler.rfile.read(1)

        server = self.serve(hang)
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
            (lambda group: group.queue("q").claim(3600), [result(1)], job),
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
