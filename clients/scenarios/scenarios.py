"""The scenarios that every client must pass. `PHASES`, at the end, lists them."""

import asyncio
import json
from collections.abc import Awaitable, Callable
from typing import Any

# The TTL of a lease that must survive: an attempt on a paused peer and an election fit into it.
TTL = 16
BIG = 2**53 + 1
DOCUMENT = {
    "text": 'a "b" \\ \n é 😀 <b>',
    "numbers": [0, -1, 1.5, BIG, -(2**63), 2**64 - 1],
    "nested": {"none": None, "flag": True, "empty": [], "__proto__": 1, "value_base64": "YQ=="},
}
# About the largest value of a collection, and the most bytes of a key and its value in `kv`.
LARGEST = "v" * 999_990
LARGEST_PAIR = 2**20 - 15
ODD = "a/b c+d%2F?e#f&g=é"


class Refused(Exception):
    def __init__(self, answer, request):
        super().__init__(f"{answer} for {request:.300}")
        self.kind, self.code = answer["error"], answer.get("code")


def needs(collections=(), kv=(), read=(), locks=()):
    """Declares the collections and prefixes of `kv` that a scenario reads and writes, the
    collections that it only reads, and its locks."""

    def grants(own):
        both = [{"collection": own(it)} for it in collections]
        both += [{"collection": "kv", "prefix": own(it)} for it in kv]
        return [
            *({"right": right, **it} for it in both for right in ("read", "write")),
            *({"right": "read", "collection": own(it)} for it in read),
            *({"right": "lock", "prefix": own(it)} for it in locks),
        ]

    def declare(scenario):
        scenario.grants = grants
        return scenario

    return declare


async def gives(call, expected):
    # Unlike `==`, JSON text tells true from 1, and 1 from 1.0.
    found, expected = (json.dumps(it, sort_keys=True) for it in (await call, expected))
    assert found == expected, f"expected {expected:.500}, found {found:.500}"


async def fails(call, kind, code=None):
    try:
        found = await call
    except Refused as error:
        if error.kind != kind or code not in (None, error.code):
            raise
    else:
        raise AssertionError(f"expected the error {kind}, found {found!r:.500}")


async def fields(call, *names):
    """Returns some fields of an object, or of each object in a list."""
    found = await call
    if isinstance(found, list):
        return [[it[name] for name in names] for it in found]
    return [found[name] for name in names]


async def until(find, expected):
    async def poll():
        while await find() != expected:
            await asyncio.sleep(0.25)

    await asyncio.wait_for(poll(), 90)


def transact(driver, when=(), then=(), otherwise=()):
    return driver.send("transaction", if_=list(when), then=list(then), else_=list(otherwise))


def change(driver, watch):
    return fields(driver.send("next", watch=watch), "type", "key", "value")


def claim(driver, queue, handle, ttl=TTL):
    sent = driver.send("claim", as_=handle, name=driver.name(queue), ttl=ttl)
    return fields(sent, "id", "value", "deliveries")


async def lock(driver, name, ttl=TTL):
    return int(await driver.send("lock", as_=name, name=driver.name(name), ttl=ttl))


@needs(collections=[ODD])
async def maps(driver):
    stock = driver.collection("map", ODD)
    await gives(stock("get", key="a"), [])
    await gives(stock("items"), [])
    await gives(stock("remove", key="a"), False)
    await gives(stock("insert", key="a", value=1), True)
    await gives(stock("insert", key="a", value=None), False)
    await gives(stock("get", key="a"), [None])
    await gives(stock("insert_if_absent", key="a", value=2), False)
    for key in (ODD, "..", ""):
        await gives(stock("insert_if_absent", key=key, value=DOCUMENT), True)
        await gives(stock("get", key=key), [DOCUMENT])
        await gives(stock("remove", key=key), True)
    await gives(stock("compare_exchange", key="a", value=3), False)
    await gives(stock("compare_exchange", key="a", expect=None, value=3), True)
    await gives(stock("compare_exchange", key="b1", value=None), True)
    await gives(stock("items"), [["a", 3], ["b1", None]])
    await gives(stock("compare_exchange", key="a", expect=3), True)
    await gives(stock("size"), 1)
    await gives(stock("remove_prefix", prefix="b"), 1)
    await gives(stock("insert", key="c", value=1), True)
    await gives(stock("clear"), 1)


@needs(collections=["tags"])
async def sets(driver):
    tags = driver.collection("set", "tags")
    await gives(tags("contains", key=ODD), False)
    for key, is_new in [(ODD, True), (ODD, False), ("b1", True), ("b2", True), ("c", True)]:
        await gives(tags("insert", key=key), is_new)
    await gives(tags("contains", key=ODD), True)
    await gives(tags("items"), [ODD, "b1", "b2", "c"])
    await gives(tags("remove", key="c"), True)
    await gives(tags("remove_prefix", prefix="b"), 2)
    await gives(tags("size"), 1)
    await gives(tags("clear"), 1)


@needs(collections=["log"])
async def lists(driver):
    log = driver.collection("list", "log")
    await gives(log("pop", end="back"), [])
    await gives(log("push", value="b", end="back"), 1)
    await gives(log("push", value=None, end="front"), 2)
    await gives(log("push", value="d", end="back"), 3)
    await log("insert", index=2, value="c")
    await log("insert", index=4, value="e")
    await log("set", index=1, value=BIG)
    await gives(log("items"), [None, BIG, "c", "d", "e"])
    await gives(log("get", index=0), [None])
    await gives(log("get", index=9), [])
    await gives(log("pop", end="front"), [None])
    await gives(log("pop", end="back"), ["e"])
    await gives(log("remove", index=0), BIG)
    await fails(log("set", index=9, value=1), "other", "out_of_range")
    await gives(log("truncate", size=1), 1)
    await gives(log("size"), 1)
    await gives(log("clear"), 1)


@needs(collections=["cell", "once"])
async def cells(driver):
    cell, once = driver.collection("cell", "cell"), driver.collection("once", "once")
    await gives(cell("get"), [])
    await gives(cell("compare_exchange", expect=None, value=1), False)
    await gives(cell("compare_exchange", value=None), True)
    await gives(cell("get"), [None])
    await cell("set", value=DOCUMENT)
    await gives(cell("compare_exchange", expect=DOCUMENT), True)
    await gives(cell("clear"), False)
    await cell("set", value=False)
    await gives(cell("clear"), True)
    await gives(once("get"), [])
    await gives(once("set", value=None), True)
    await gives(once("set", value=2), False)
    await gives(once("get"), [None])


@needs(collections=["sold"])
async def counters(driver):
    sold = driver.collection("counter", "sold")
    await gives(sold("get"), 0)
    await gives(sold("add", delta=-2), -2)
    await gives(sold("add", delta=5, min=0, max=3), 3)
    await fails(sold("add", delta=1, min=0, max=3), "other", "out_of_bounds")
    await gives(sold("set", value=BIG), 3)
    await gives(sold("add", delta=BIG + 1), 2 * BIG + 1)
    await fails(sold("add", delta=2**63 - 1), "other", "out_of_bounds")
    await gives(sold("get"), 2 * BIG + 1)


@needs(collections=["ranks"])
async def priority_queues(driver):
    ranks = driver.collection("priority_queue", "ranks")

    def item(op, **arguments):
        return fields(ranks(op, **arguments), "key", "priority", "value")

    await gives(item("peek", end="front"), [])
    for key, priority in [("a", 5), ("b", -BIG), ("c", BIG), ("d", 0), ("e", 1)]:
        await ranks("insert", key=key, priority=priority, value=key.upper())
    await gives(ranks("set_priority", key="d", priority=6), True)
    await gives(ranks("set_priority", key="z", priority=6), False)
    await gives(ranks("items"), ["B", "E", "A", "D", "C"])
    await gives(item("get", key="d"), [["d", 6, "D"]])
    await gives(item("get", key="z"), [])
    await gives(item("peek", end="back"), [["c", BIG, "C"]])
    await gives(item("pop", end="front"), [["b", -BIG, "B"]])
    await gives(item("pop", end="back"), [["c", BIG, "C"]])
    await gives(item("remove", key="a"), [["a", 5, "A"]])
    await gives(ranks("size"), 2)
    await gives(ranks("clear"), 2)


@needs(collections=["jobs"])
async def queues(driver):
    jobs = driver.collection("queue", "jobs")
    await gives(jobs("available"), 0)
    await jobs("push", value="later", delay=3600)
    first = await jobs("push", value=DOCUMENT)
    await gives(jobs("items"), ["later", DOCUMENT])
    await gives(jobs("available"), 1)
    await gives(claim(driver, "jobs", "job-1"), [first, DOCUMENT, 1])
    await gives(jobs("available"), 0)
    await driver.send("nack", claim="job-1", delay=0.25)
    await gives(claim(driver, "jobs", "job-2"), [first, DOCUMENT, 2])
    await driver.send("ack", claim="job-2")
    second = await jobs("push", value=None)
    await gives(claim(driver, "jobs", "job-3"), [second, None, 1])
    await driver.send("nack", claim="job-3", delay=3600)
    await gives(jobs("available"), 0)
    await gives(jobs("size"), 2)
    await gives(jobs("clear"), 2)


@needs(collections=["new"])
async def create_and_drop(driver):
    async def listed():
        found = await driver.send("collections")
        return [it[1:] for it in found if it[0] == driver.name("new")]

    for kind in ("map", "set", "list", "cell", "once", "counter", "priority_queue", "queue"):
        new = driver.collection(kind, "new")
        await new("create")
        assert [found for found, _ in await listed()] == [kind]
        await gives(new("drop"), True)
        await gives(new("drop"), False)
    await gives(listed(), [])
    await driver.collection("set", "new")("insert", key="a")
    await gives(listed(), [["set", 1]])


@needs(collections=["pages"], kv=["pages/"])
async def pages(driver):
    """A page ends at 1 MiB of JSON, so each listing here has two."""
    found, kv = driver.collection("map", "pages"), driver.collection("kv", "")
    prefix = driver.name("pages/")
    # JSON takes six bytes for this character, and base64 takes four for three.
    escaped, encoded = "\x01" * 90_000, "a" * 400_000
    keys = [f"{prefix}1", f"{prefix}{ODD}"]
    for key in keys:
        await found("insert", key=key, value=escaped)
        await kv("put", key=key, value=encoded)
    await gives(found("items"), [[key, escaped] for key in keys])
    await gives(kv("items", prefix=prefix), [[key, encoded] for key in keys])


@needs(collections=["strict"])
async def bad_input(driver):
    strict = driver.collection("map", "strict")
    await strict("insert", key="a", value=1)
    for name in ("", ".", "..", "n" * 129):
        call = driver.send("call", kind="map", name=name, op="insert", key="a", value=1)
        await fails(call, "invalid_input")
    await fails(strict("insert", key="a", value="v" * 1_000_001), "invalid_input")
    await fails(strict("insert", key="k" * 9000, value=1), "invalid_input")
    await fails(strict("insert", key="a", value=2, ttl=0), "invalid_input")
    await fails(strict("remove_prefix", prefix=""), "invalid_input")
    await fails(driver.collection("counter", "strict")("add", delta=1), "other", "wrong_kind")
    await fails(driver.collection("list", "strict")("size"), "other", "wrong_kind")
    await fails(claim(driver, "strict", "none"), "other", "wrong_kind")
    watch = driver.send("watch", as_="none", kind="counter", name=driver.name("strict"))
    await fails(watch, "other", "wrong_kind")
    await fails(driver.send("lease", as_="none", ttl=0.5), "invalid_input")
    await gives(strict("items"), [["a", 1]])


@needs(collections=["shelf", "total", "orders"], locks=["guard"])
async def transactions(driver):
    shelf, total, orders = (driver.name(it) for it in ("shelf", "total", "orders"))
    absent = {"test": "absent", "name": shelf, "key": "a"}
    equals = {"test": "equals", "name": shelf, "key": "a", "value": BIG}
    insert = {"op": "insert", "name": shelf, "key": "a", "value": BIG}
    push = {"op": "push", "name": orders, "value": "order"}
    add, add_ten = ({"op": "add", "name": total, "delta": it} for it in (1, 10))
    await gives(transact(driver, [absent], [insert, add, push], [add_ten]), True)
    await gives(transact(driver, [equals, absent], [add], [add_ten]), False)
    await fails(transact(driver, [], [add, add | {"name": shelf}]), "other", "wrong_kind")
    await lock(driver, "guard")
    await claim(driver, "orders", "order")
    held, ack = {"test": "held", "lock": "guard"}, {"op": "ack", "claim": "order"}
    await gives(transact(driver, [absent], [ack]), False)
    await gives(transact(driver, [held, equals], [ack, add]), True)
    await gives(driver.collection("counter", "total")("get"), 12)
    await gives(driver.collection("queue", "orders")("size"), 0)


@needs(kv=["kv/", "other"])
async def key_values(driver):
    kv, prefix = driver.collection("kv", ""), driver.name("kv/")
    await driver.send("watch", as_="kv", kind="kv", name=prefix)
    await kv("put", key=driver.name("other"), value="unseen")
    for key, value in [(prefix + ODD, DOCUMENT["text"]), (prefix + "../cas", "")]:
        await gives(kv("get", key=key), [])
        await kv("put", key=key, value=value)
        await gives(kv("get", key=key), [value])
        await gives(kv("items", prefix=prefix), [[key, value]])
        await kv("delete", key=key)
        for expected in (value, None):
            await gives(fields(driver.send("next", watch="kv"), "key", "value"), [key, expected])


@needs(collections=["seen", "hits"])
async def watches(driver):
    seen, name = driver.collection("map", "seen"), driver.name("seen")
    await driver.send("watch", as_="seen", kind="map", name=name)
    await driver.send("watch", as_="hits", kind="counter", name=driver.name("hits"))
    steps = [{"op": "insert", "name": name, "key": key, "value": DOCUMENT} for key in "ab"]
    await transact(driver, then=steps)
    await seen("remove", key="a")
    await driver.collection("counter", "hits")("add", delta=BIG)
    for expected in (["put", "a", DOCUMENT], ["put", "b", DOCUMENT], ["remove", "a", None]):
        await gives(change(driver, "seen"), expected)
    await gives(change(driver, "hits"), ["put", None, BIG])


@needs(collections=["live"], locks=["twice"])
async def leases(driver):
    live = driver.collection("map", "live")
    await driver.send("lease", as_="lease", ttl=3600)
    await live("insert", key="leased", value=1, lease="lease")
    await live("insert", key="timed", value=2, ttl=0.25)
    await until(lambda: live("items"), [["leased", 1]])
    await driver.send("release", handle="lease")
    await gives(live("items"), [])
    first = await lock(driver, "twice", ttl=3600)
    await driver.send("release", handle="twice")
    assert await lock(driver, "twice") > first


async def outlast_ttl(driver, name):
    """Returns once the group has expired a key with `TTL`, and so any lease without renewals."""
    clock = driver.collection("map", name)
    await clock("insert", key="key", value=1, ttl=TTL)
    await until(lambda: clock("size"), 0)


@needs(collections=["adds"])
async def adds_count_once(driver, fault):
    adder = await driver.client.start()
    counter, count = adder.collection("counter", "adds"), 0

    async def add():
        nonlocal count
        count += 1
        await gives(counter("add", delta=1), count)

    await add()
    await fault.begin(add)
    for _ in range(10):
        await add()
    await fault.end()
    await gives(counter("get"), count)


@needs(collections=["stream"])
async def watch_has_no_gap_and_no_duplicate(driver, fault):
    name = driver.name("stream")
    await driver.send("watch", as_="stream", kind="map", name=name)

    def write(number):
        steps = [{"op": "insert", "name": name, "key": key, "value": number} for key in "ab"]
        return transact(driver, then=steps)

    async def read(indexes):
        for index in indexes:
            await gives(change(driver, "stream"), ["put", "ab"[index % 2], index // 2])

    for number in range(5):
        await write(number)
    # The reader is in the middle of a transaction.
    await read(range(3))
    await fault.begin()
    for number in range(5, 10):
        await write(number)
    # A watch is slow to give up on a paused peer, so it is read after the fault.
    await fault.end()
    await write(10)
    await read(range(3, 22))


@needs(collections=["concurrent"])
async def concurrent_adds_count_once(driver: Any, fault: Any) -> None:
    """The calls share requests, but each write has its own result, and each read is current."""
    results = []

    async def burst() -> None:
        for added, read in await driver.send("adds", name=driver.name("concurrent"), count=12):
            assert read >= added, f"read {read} after {added}"
            results.append(added)

    await fault.begin(burst)
    await burst()
    await fault.end()
    assert sorted(results) == list(range(1, len(results) + 1)), results
    await gives(driver.collection("counter", "concurrent")("get"), len(results))


@needs(collections=["lock-clock", "guarded"], locks=["held"])
async def lock_stays_held(driver, fault):
    token, rival = await lock(driver, "held"), await driver.client.start()
    waiting = asyncio.ensure_future(lock(rival, "held"))
    await fault.begin()
    await outlast_ttl(driver, "lock-clock")
    add = {"op": "add", "name": driver.name("guarded"), "delta": 1}
    await gives(transact(driver, [{"test": "held", "lock": "held"}], [add]), True)
    assert not waiting.done(), waiting
    await driver.send("release", handle="held")
    assert await waiting > token
    await fault.end()


@needs(collections=["work", "claim-clock"])
async def claim_stays_held(driver, fault):
    jobs, rival = driver.collection("queue", "work"), await driver.client.start()
    first = await jobs("push", value="first")
    await gives(claim(driver, "work", "job"), [first, "first", 1])
    waiting = asyncio.ensure_future(claim(rival, "work", "job"))
    await fault.begin()
    await outlast_ttl(driver, "claim-clock")
    await driver.send("ack", claim="job")
    second = await jobs("push", value="second")
    await gives(waiting, [second, "second", 1])
    await rival.send("ack", claim="job")
    await gives(jobs("size"), 0)
    await fault.end()


@needs(collections=["work"], locks=["lock"])
async def losses_are_reported(driver, fault):
    await driver.collection("queue", "work")("push", value=1)
    await claim(driver, "work", "job")
    await driver.send("lease", as_="lease", ttl=TTL)
    await lock(driver, "lock")
    await fault.begin()
    for handle in ("lock", "lease", "job"):
        await driver.send("lost", handle=handle)
    await fault.end()


@needs(collections=["unknown"])
async def write_has_an_unknown_outcome(driver, fault):
    # This client knows only a peer that will be paused. The running peer could refuse the write.
    counter = (await driver.client.start(peers=1)).collection("counter", "unknown")
    await gives(counter("add", delta=1), 1)
    await fault.begin()
    await fails(counter("add", delta=1), "outcome_unknown")
    await fault.end()
    assert await counter("get") in (1, 2)


@needs(read=["unread"])
async def read_is_unavailable(driver, fault):
    counter = (await driver.client.start()).collection("counter", "unread")
    await fault.begin()
    await fails(counter("get"), "unavailable")
    await fault.end()
    await gives(counter("get"), 0)


@needs(collections=["late-jobs", "late-changes"], locks=["late"])
async def waits_outlast_the_outage(driver, fault):
    # The outage lasts until `losses_are_reported` ends, which takes longer than the timeout.
    watcher, locker, worker = [await driver.client.start() for _ in range(3)]
    await watcher.send("watch", as_="late", kind="map", name=driver.name("late-changes"))
    await fault.begin()
    waits = [change(watcher, "late"), claim(worker, "late-jobs", "late"), lock(locker, "late")]
    waits = [asyncio.ensure_future(it) for it in waits]
    await fault.end()
    await driver.collection("map", "late-changes")("insert", key="a", value=1)
    job = await driver.collection("queue", "late-jobs")("push", value=2)
    await gives(waits[0], ["put", "a", 1])
    await gives(waits[1], [job, 2, 1])
    assert await waits[2] > 0


async def largest_bodies_cross_a_thin_link(driver: Any) -> None:
    """Each request takes longer than the client's timeout. They run at once, on several links."""
    name = driver.name

    async def key_value(far: Any) -> None:
        kv, key = far.collection("kv", ""), name("largest")
        value = "k" * (LARGEST_PAIR - len(key))
        await kv("put", key=key, value=value)
        await gives(kv("get", key=key), [value])

    async def collection(far: Any) -> None:
        await far.collection("map", "map")("insert", key="a", value=LARGEST)
        await gives(far.collection("map", "map")("get", key="a"), [LARGEST])

    async def job(far: Any) -> None:
        pushed = await far.collection("queue", "jobs")("push", value=LARGEST)
        # The job arrives later than its TTL.
        await gives(claim(far, "jobs", "job", ttl=10.5), [pushed, LARGEST, 1])
        await far.send("ack", claim="job")

    async def transaction(far: Any) -> None:
        # JSON takes six bytes for this character, so the body has almost 2 MiB.
        insert = {"op": "insert", "name": name("escaped"), "key": "a", "value": "\x01" * 349_000}
        await gives(transact(far, then=[insert]), True)

    async def listings(far: Any) -> None:
        key = name("page/")
        await driver.collection("list", "page")("push", value=LARGEST, end="back")
        await driver.collection("kv", "")("put", key=key, value=LARGEST)
        await gives(far.collection("list", "page")("items"), [LARGEST])
        await gives(far.collection("kv", "")("items", prefix=key), [[key, LARGEST]])

    async def watch_and_result_of_a_write(far: Any) -> None:
        await far.send("watch", as_="watch", kind="map", name=name("watched"))
        await driver.collection("map", "watched")("insert", key="a", value=LARGEST)
        await gives(change(far, "watch"), ["put", "a", LARGEST])
        await driver.collection("list", "popped")("push", value=LARGEST, end="back")
        await gives(far.collection("list", "popped")("pop", end="back"), [LARGEST])

    async def run(kind: Callable[[Any], Awaitable[None]]) -> None:
        await kind(await driver.client.start_on_thin_link())

    kinds = [listings, transaction, key_value, collection, job, watch_and_result_of_a_write]
    await asyncio.gather(*map(run, kinds))


OPERATIONS = [
    *(maps, sets, lists, cells, counters, priority_queues, queues),
    *(create_and_drop, pages, bad_input, transactions, key_values, watches, leases),
]
FAILOVER = [
    *(adds_count_once, concurrent_adds_count_once, watch_has_no_gap_and_no_duplicate),
    *(lock_stays_held, claim_stays_held),
]
NO_QUORUM = [
    *(losses_are_reported, write_has_an_unknown_outcome, read_is_unavailable),
    waits_outlast_the_outage,
]

# Each phase has a name, the clients' timeout, a fault that gets the peers with the leader first,
# and its scenarios. The timeout is short only where a scenario waits for an attempt to time out.
PHASES = [
    ("healthy", 60, None, OPERATIONS),
    ("thin-link", 9, None, [largest_bodies_cross_a_thin_link]),
    ("killed", 30, lambda peers: peers[0].kill(), FAILOVER),
    ("paused", 12, lambda peers: peers[0].pause(), FAILOVER),
    ("no-quorum", 9, lambda peers: [peer.pause() for peer in peers[:2]], NO_QUORUM),
]
