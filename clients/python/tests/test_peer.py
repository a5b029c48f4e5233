"""What only Python has (threads, fork, cancellation, its own types), against one real peer.

`QUORATE_BINARY` names the command, and `clients/scenarios` must be on the module path.
"""

import asyncio
import os
import subprocess
import sys
import tempfile
import unittest
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from unittest import mock

import quorate
from cluster import PATIENCE, Cluster, wait_until
from quorate import ABSENT, AsyncClient, Client

BINARY = os.environ.get("QUORATE_BINARY", "target/debug/quorate")
HOUR = 3600
# With this, `os.fork` tells the client as little as a server that forks from C.
NO_FORK_HOOKS = "import os, threading\nos.register_at_fork = lambda **hooks: None\n"


class OnePeer(unittest.IsolatedAsyncioTestCase):
    @classmethod
    def setUpClass(cls):
        cluster = Cluster(BINARY, size=1)
        cls.addClassCleanup(cluster.__exit__)
        (cls.peer,) = cluster.ready()

    def setUp(self):
        self.group = Client(self.peer.url, timeout=PATIENCE)
        self.addCleanup(self.group.close)

    def leases(self):
        return {it["lease"] for it in self.peer.ask("/v1/leases")["leases"]}

    def script(self, source, before=""):
        prelude = f"import os, quorate\ngroup = quorate.Client({self.peer.url!r}, timeout=60)\n"
        command = [sys.executable, "-c", before + prelude + source]
        return subprocess.check_output(command, text=True, timeout=PATIENCE).split()

    def test_values_that_json_would_change_are_refused(self):
        cycle, found = [], self.group.map("strict")
        cycle.append(cycle)
        values = [float("nan"), float("inf"), b"", {1}, [{"a": {1: 2}}], "\ud800", 2**64, ABSENT]
        for value in [*values, cycle]:
            self.assertRaises(quorate.InvalidInputError, found.insert, "key", value)
        for key in (1, None, "\ud800", "k" * 70000):
            self.assertRaises(quorate.InvalidInputError, found.get, key)
        for ttl in (float("nan"), -1, "5", True):
            self.assertRaises(quorate.InvalidInputError, found.insert, "key", 1, ttl=ttl)
        self.assertRaises(quorate.InvalidInputError, self.group.transaction, then=[True])
        self.assertEqual(found.size(), 0)

    def test_bad_options_are_refused_without_repeating_a_secret(self):
        for addresses in ([], "ftp://a", "http://a?b", "a:0", "a b", "http://me:secret@a", [1]):
            with self.assertRaises(quorate.InvalidInputError, msg=addresses) as raised:
                Client(addresses)
            self.assertNotIn("secret", str(raised.exception))
        for options in ({"token": "secret\n"}, {"timeout": 0}, {"ca_file": __file__}):
            with self.assertRaises(quorate.InvalidInputError) as raised:
                Client(self.peer.url, **options)
            self.assertNotIn("secret", str(raised.exception))

    def test_bytes_stay_bytes(self):
        kv = self.group.kv
        with kv.watch(b"\xff") as watch:
            for key in (b"\xff\x00", b".", b".."):
                self.assertFalse(kv.put(key, b"\xfe" + key))
                self.assertEqual(kv.get(key), b"\xfe" + key)
            self.assertEqual(next(watch).key, b"\xff\x00")
        self.assertEqual(self.group.map("kv").get(b"\xff\x00"), b"\xfe\xff\x00")
        self.assertEqual(kv.items(b"\xff"), [(b"\xff\x00", b"\xfe\xff\x00")])
        self.assertEqual(kv.delete_prefix("."), 2)

    def test_every_condition_and_the_results_of_steps(self):
        group = self.group
        found, log, cell = group.map("if-map"), group.list("if-list"), group.cell("if-cell")
        count, ranks, jobs = group.counter("if"), group.priority_queue("if-pq"), group.queue("if-q")
        steps = [found.insert.step("a", 1), log.push.step(2), cell.set.step(3), count.add.step(4)]
        steps += [ranks.insert.step("b", 1, 5), jobs.push.step(6), found.entry.step("a")]
        *results, job, entry = group.transaction(then=steps).results
        self.assertEqual(results, [True, 1, None, 4, None])
        conditions = [
            *(found.exists("a"), found.equals("a", 1), found.unchanged(entry), log.equals(0, 2)),
            *(log.size_equals(1), log.size_less(2), cell.exists(), cell.equals(3)),
            *(count.equals(4), count.less(5), count.greater(3), jobs.exists(job)),
            *(ranks.exists("b"), ranks.equals("b", 5)),
        ]
        self.assertTrue(group.transaction(when=conditions))
        for condition in conditions:
            outcome = group.transaction(when=[~condition], otherwise=[cell.get.step()])
            self.assertEqual((bool(outcome), outcome.results), (False, [3]))

    def test_proxies_in_the_environment_are_ignored(self):
        proxy = dict.fromkeys(["http_proxy", "all_proxy"], "invalid://") | {"no_proxy": ""}
        with mock.patch.dict(os.environ, proxy), Client(self.peer.url, timeout=PATIENCE) as group:
            self.assertEqual(group.counter("direct").add(1), 1)

    def test_threads_share_a_client(self):
        with ThreadPoolExecutor(40) as pool:
            numbers = pool.map(self.group.counter("threads").add, [1] * 120)
        self.assertEqual(sorted(numbers), list(range(1, 121)))

    async def test_tasks_share_a_client(self):
        async with AsyncClient(self.peer.url, timeout=PATIENCE) as group:
            numbers = await asyncio.gather(*(group.counter("tasks").add(1) for _ in range(120)))
        self.assertEqual(sorted(numbers), list(range(1, 121)))

    def test_a_child_has_its_own_keys_and_leaves_the_lock_alone(self):
        source = """
lock, counter = group.lock(name, 3600), group.counter(name)
counter.add(1)
if os.fork() == 0:
    print(counter.add(1), lock.is_lost, flush=True)
    lock.release()
    group.close()
    os._exit(0)
os.wait()
print(counter.add(1), group.transaction(when=[lock.held()]).succeeded)
"""
        # The script also shows that a held lock does not keep the interpreter from exiting.
        for name, before in [("forked", ""), ("forked-from-c", NO_FORK_HOOKS)]:
            said = self.script(f"name = {name!r}{source}", before)
            self.assertEqual(said, ["2", "True", "3", "True"], name)

    def test_children_without_fork_hooks_share_no_connection_and_no_key(self):
        source = """
import traceback
counter, own = group.counter("workers"), group.map("by-worker")
counter.add(1)
for worker in range(4):
    if os.fork() == 0:
        try:
            for turn in range(25):
                counter.add(1)
                own.insert(str(worker), [worker, turn])
                assert own.get(str(worker)) == [worker, turn]
        except BaseException:
            traceback.print_exc()
            os._exit(1)
        os._exit(0)
print(*(os.wait()[1] for _ in range(4)), counter.add(1))
"""
        self.assertEqual(self.script(source, NO_FORK_HOOKS), ["0", "0", "0", "0", "102"])

    def test_a_child_reads_a_watch_that_a_thread_of_its_parent_is_reading(self):
        source = """
import signal
from cluster import wait_until
found = group.map("inherited")
watch = found.watch()
reader = threading.Thread(target=lambda: print(next(watch).key, flush=True))
reader.start()
wait_until("the reader", watch._reading.get().locked)
if os.fork() == 0:
    signal.alarm(60)
    try:
        found.insert("a", 1)
        os._exit(next(watch).key != "a")
    finally:
        os._exit(1)
status = os.wait()[1]
reader.join()
watch.close()
print(status)
"""
        self.assertEqual(self.script(source, NO_FORK_HOOKS), ["a", "0"])

    def test_a_revoked_lock_fails_its_block(self):
        before = self.leases()
        with self.assertRaises(quorate.LostError), self.group.lock("revoked", HOUR) as lock:
            self.assertIsNone(lock.lost(0))
            self.assertRaises(TimeoutError, self.group.lock, "revoked", wait=0)
            wait_until("the second lease is revoked", lambda: len(self.leases() - before) == 1)
            (lease,) = self.leases() - before
            self.peer.ask(f"/v1/leases/{lease}", method="DELETE")
            self.assertIsInstance(lock.lost(PATIENCE), quorate.LostError)

    def test_a_key_that_is_not_text_can_be_in_a_condition(self):
        self.group.kv.put(b"\xff", b"1")
        self.addCleanup(self.group.map("kv").remove, b"\xff")
        kv = self.group.map("kv")
        unchanged = kv.unchanged(kv.entry(b"\xff"))
        self.assertTrue(self.group.transaction(when=[unchanged]))
        self.group.kv.put(b"\xff", b"2")
        self.assertFalse(self.group.transaction(when=[unchanged]))

    def test_a_claim_that_is_left_dropped_or_acked_revokes_its_lease(self):
        jobs, before = self.group.queue("left"), self.leases()
        self.assertRaises(TimeoutError, jobs.claim, wait=0)
        jobs.push("job")
        with jobs.claim(HOUR):
            self.assertEqual(jobs.available(), 0)
        jobs.claim(HOUR, wait=0)
        job = jobs.claim(HOUR, wait=PATIENCE)
        self.assertEqual(job.deliveries, 3)
        self.group.transaction(then=[job.ack.step()])
        wait_until("the revocation", lambda: self.leases() <= before)

    def test_a_job_that_is_gone_is_a_loss(self):
        jobs = self.group.queue("gone")
        jobs.push("job")
        with jobs.claim(HOUR) as job:
            jobs.clear()
            self.assertRaises(quorate.LostError, job.ack)

    def test_a_watch_continues_from_a_listing(self):
        kv, found = self.group.kv, self.group.map("listed")
        for handle, write in [(kv, kv.put), (found, found.insert)]:
            write("listed/1", "before")
            items = handle.items("listed/")
            write("listed/2", "after")
            with handle.watch("listed/", after=items.cursor) as watch:
                change = next(watch)
            self.assertEqual([*items, (change.key, change.value)], handle.items("listed/"))

    async def test_a_value_that_changes_later_changes_no_write(self):
        async with AsyncClient(self.peer.url, timeout=PATIENCE) as group:
            cell, value, data = group.cell("later"), {"left": 7}, bytearray(b"a")
            written, put = cell.set(value), group.kv.put("later", data)
            when, then = [cell.equals(value), ~~cell.equals(value)], [cell.get.step()]
            then.append(cell.set.step([value]))
            committed = group.transaction(when=when, then=then)
            value["left"], data[0] = 6, 0
            then.clear()
            await asyncio.gather(written, put)
            self.assertEqual((await committed).results, [{"left": 7}, None])
            self.assertEqual(await cell.get(), [{"left": 7}])
            self.assertEqual(await group.kv.get("later"), b"a")

    def test_a_client_moves_between_event_loops(self):
        source = """
import asyncio
group = quorate.AsyncClient(group._session.peers, timeout=60)
counter, stopped = group.counter("loops"), asyncio.new_event_loop()
watch = stopped.run_until_complete(counter.watch())
print(*(asyncio.run(counter.add(1)) for _ in range(3)))
lock = asyncio.run(group.lock("loops", 3600))
async def finish():
    print((await anext(watch)).value, lock.is_lost)
    await lock.release()
    await group.lock("loops", wait=0)
    await group.close()
asyncio.run(finish())
"""
        self.assertEqual(self.script(source), ["1", "2", "3", "1", "True"])

    def test_a_watch_is_collected_during_another_call(self):
        source = """
import gc
gc.disable()
cycle = [group.map("collected").watch()]
cycle.append(cycle)
del cycle
with group._session.runtime._transport._pool._optional_thread_lock:
    gc.collect()
print(group.counter("collected").add(1))
"""
        self.assertEqual(self.script(source), ["1"])

    async def test_a_failed_job_lets_the_next_one_run(self):
        jobs = self.group.queue("failing")
        for value in range(3):
            jobs.push(value)
        with mock.patch("quorate._leases._BACKOFF", 300):
            with self.assertRaises(ZeroDivisionError), jobs.claim(HOUR) as job:
                job.ack(1 / job.value)
            async with AsyncClient(self.peer.url, timeout=PATIENCE) as group:
                with self.assertRaises(asyncio.CancelledError):
                    async with await group.queue("failing").claim(HOUR):
                        raise asyncio.CancelledError
        with jobs.claim(HOUR) as job:
            self.assertEqual((job.value, jobs.available(), jobs.size()), (2, 0, 3))

    def test_another_thread_closes_a_watch(self):
        watch = self.group.map("closed").watch()
        with ThreadPoolExecutor(1) as pool:
            changes = pool.submit(list, watch)
            wait_until("the reader", watch._reading.get().locked)
            watch.close()
            self.assertEqual(changes.result(PATIENCE), [])

    async def test_cancellation_leaves_no_waiter_and_loses_no_change(self):
        def waiters(count):
            def is_reached():
                return self.peer.ask("/v1/locks/cancelled")["waiting"] == count

            return asyncio.to_thread(wait_until, f"{count} waiters", is_reached)

        before = self.leases()
        async with AsyncClient(self.peer.url, timeout=PATIENCE) as group:
            async with await group.lock("cancelled", HOUR), await group.map("w").watch() as watch:
                waiter = asyncio.create_task(group.lock("cancelled", HOUR))
                reader = asyncio.ensure_future(anext(watch))
                await waiters(1)
                waiter.cancel()
                reader.cancel()
                await waiters(0)
                await group.map("w").insert("a", 1)
                self.assertEqual((await anext(watch)).key, "a")
            unreleased = await group.lease(HOUR)
        self.assertTrue(unreleased.is_lost)
        self.assertLessEqual(self.leases(), before)
        self.assertEqual(asyncio.all_tasks(), {asyncio.current_task()})


class Secured(unittest.TestCase):
    def test_a_token_and_a_ca_file(self):
        directory = tempfile.TemporaryDirectory()
        self.addCleanup(directory.cleanup)
        cert, key = (Path(directory.name, it) for it in ("cert", "key"))
        secret = "secret" * 6
        openssl = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=a"
        files = ["-addext", "subjectAltName=IP:127.0.0.1", "-keyout", key, "-out", cert]
        subprocess.run([*openssl.split(), *files], check=True, capture_output=True)
        options = ["--http-tls-cert", cert, "--http-tls-key", key]
        with Cluster(BINARY, 1, options, secret) as cluster:
            url = cluster.peers[0].url.replace("http", "https")
            with Client(url, token=secret, ca_file=cert, timeout=PATIENCE) as group:
                self.assertFalse(group.kv.put("a", "b"))
                self.assertNotIn(secret, repr(group))
            with Client(url, token="wrong", ca_file=cert, timeout=PATIENCE) as group:
                self.assertRaises(quorate.UnauthorizedError, group.kv.put, "a", "c")
            with Client(url, token=secret, timeout=1) as group:
                self.assertRaises(quorate.UnavailableError, group.kv.put, "a", "c")
