"""The scenario driver of the Python client. README.md describes the protocol."""

import asyncio
import inspect
import json
import logging
import os
import sys
import time
from collections.abc import Callable
from concurrent import futures
from typing import Any

import httpx
import quorate
from quorate import ABSENT

# More than the client runs at once. A blocking call cannot be cancelled.
THREADS = 160
ERRORS = {
    quorate.InvalidInputError: "invalid_input",
    quorate.UnauthorizedError: "unauthorized",
    quorate.UnavailableError: "unavailable",
    quorate.OutcomeUnknownError: "outcome_unknown",
    quorate.LostError: "lost",
    quorate.CursorExpiredError: "cursor_expired",
    quorate.SplitBrainError: "split_brain",
}


async def done(result):
    """Lets the same lines drive both clients."""
    return await result if inspect.isawaitable(result) else result


def block(work: Callable[[int], Any], number: int) -> Any:
    """Runs `work(number)`. With a blocking client, that coroutine never suspends."""
    try:
        work(number).send(None)
    except StopIteration as stop:
        return stop.value


def text(value):
    return value.decode() if isinstance(value, bytes) else value


class Driver:
    def __init__(self, urls, is_async):
        self.url, self.is_async, self.handles = urls[0], is_async, {}
        timeout, token = int(os.environ["SCENARIO_TIMEOUT"]), os.environ.get("SCENARIO_TOKEN")
        client = quorate.AsyncClient if is_async else quorate.Client
        self.group = client(urls, token=token, timeout=timeout)

    async def call(self, kind, op, name=None, **arguments):
        if kind == "kv":
            result = await done(getattr(self.group.kv, op)(**arguments))
            if op == "items":
                return [[text(key), text(value)] for key, value in result]
            return [] if result is None else [text(result)]
        is_optional = op in ("get", "pop") and kind in ("map", "list", "cell", "once")
        if is_optional:
            arguments["default"] = ABSENT
        if op == "compare_exchange":
            arguments = {"expect": ABSENT, "value": ABSENT} | arguments
        if "lease" in arguments:
            arguments["lease"] = self.handles[arguments["lease"]]
        result = await done(getattr(getattr(self.group, kind)(name), op)(**arguments))
        if is_optional:
            return [] if result is ABSENT else [result]
        if op == "compare_exchange":
            return result.swapped
        if op == "items" and kind in ("queue", "priority_queue"):
            return [it.value for it in result]
        if kind == "priority_queue" and op in ("get", "insert", "remove", "peek", "pop"):
            return [vars(result)] if result else []
        return result

    async def collections(self):
        return [[it.name, it.kind, it.size] for it in await done(self.group.collections())]

    def condition(self, test, name=None, key=None, value=None, lock=None):
        if test == "held":
            return self.handles[lock].held()
        found = self.group.map(name)
        return found.equals(key, value) if test == "equals" else ~found.exists(key)

    def step(self, op, name=None, claim=None, **arguments):
        if op == "ack":
            return self.handles[claim].ack.step()
        kind = {"insert": "map", "add": "counter", "push": "queue"}[op]
        return getattr(getattr(self.group, kind)(name), op).step(**arguments)

    async def transaction(self, **lists):
        result = self.group.transaction(
            when=[self.condition(**it) for it in lists["if"]],
            then=[self.step(**it) for it in lists["then"]],
            otherwise=[self.step(**it) for it in lists["else"]],
        )
        return (await done(result)).succeeded

    async def keep(self, handle, request):
        self.handles[request["as"]] = handle = await done(handle)
        return handle

    async def watch(self, kind, name, **request):
        if kind == "kv":
            await self.keep(self.group.kv.watch(name), request)
        else:
            await self.keep(getattr(self.group, kind)(name).watch(), request)

    async def next(self, watch):
        change = await done((anext if self.is_async else next)(self.handles[watch]))
        return {"type": change.type, "key": text(change.key), "value": text(change.value)}

    async def lease(self, ttl, **request):
        await self.keep(self.group.lease(ttl), request)

    async def lock(self, name, ttl, **request):
        return str((await self.keep(self.group.lock(name, ttl), request)).token)

    async def claim(self, name, ttl, **request):
        job = await self.keep(self.group.queue(name).claim(ttl), request)
        return {"id": job.id, "value": job.value, "deliveries": job.deliveries}

    async def ack(self, claim):
        await done(self.handles[claim].ack())

    async def nack(self, claim, delay):
        await done(self.handles[claim].nack(delay))

    async def release(self, handle):
        await done(self.handles[handle].release())

    async def lost(self, handle):
        await done(self.handles[handle].lost())

    async def _concurrently(self, count: int, work: Callable[[int], Any]) -> list[Any]:
        """Runs `work(0)`, `work(1)` and so on, each in a task or a thread of its own."""
        if self.is_async:
            return await asyncio.gather(*map(work, range(count)))
        with futures.ThreadPoolExecutor(count) as threads:
            return list(threads.map(lambda number: block(work, number), range(count)))

    async def adds(self, name: str, count: int) -> list[list[int]]:
        counter = self.group.counter(name)

        async def add_and_read(_: int) -> list[int]:
            return [await done(counter.add(1)), await done(counter.get())]

        return await self._concurrently(count, add_and_read)

    async def inserts(self, name: str, count: int, tasks: int) -> float:
        found = self.group.map(name)

        async def insert(first: int) -> None:
            for i in range(first, count, tasks):
                await done(found.insert(f"k{i}", i))

        began = time.perf_counter()
        await self._concurrently(tasks, insert)
        return time.perf_counter() - began

    async def offer(self, name: str, value: Any, count: int, over: float, within: float) -> int:
        cell, loop = self.group.cell(name), asyncio.get_running_loop()
        threads, calls, began = futures.ThreadPoolExecutor(THREADS), [], loop.time()

        async def call(number: int) -> bool:
            try:
                await done(cell.get() if number % 2 else cell.set(value))
            except quorate.QuorateError:
                return False
            return True

        for number in range(count):
            if (pause := began + over * number / count - loop.time()) > 0:
                await asyncio.sleep(pause)
            if self.is_async:
                calls.append(asyncio.create_task(call(number)))
            else:
                calls.append(threads.submit(block, call, number))
        wait = asyncio.wait if self.is_async else futures.wait
        ended, _ = await done(wait(calls, timeout=max(0, began + within - loop.time())))
        threads.shutdown(wait=False)
        for unfinished in calls:
            unfinished.cancel()
        return sum(call.result() for call in ended)

    async def bench(self, name, count, plain):
        found, url = self.group.map(name), f"{self.url}/v1/collections/map/{name}/insert"
        http = (httpx.AsyncClient if self.is_async else httpx.Client)(trust_env=False)
        began = time.perf_counter()
        for i in range(count):
            if plain:
                response = await done(http.post(url, json={"key": f"k{i}", "value": i}))
                response.raise_for_status().json()
            else:
                await done(found.insert(f"k{i}", i))
        elapsed = time.perf_counter() - began
        await done(http.aclose() if self.is_async else http.close())
        return elapsed


async def main(arguments):
    is_async = arguments[0] == "--asyncio"
    driver = Driver(arguments[is_async:], is_async)
    # Renewals must go on while the driver waits for a request.
    while line := await asyncio.to_thread(sys.stdin.readline):
        request = json.loads(line)
        try:
            answer = {"ok": await getattr(driver, request.pop("do"))(**request)}
        except quorate.QuorateError as error:
            kind = ERRORS.get(type(error), "other")
            answer = {"error": kind, "code": error.code, "message": str(error)}
        print(json.dumps(answer), flush=True)
    await done(driver.group.close())


# The faults are intended.
logging.getLogger("quorate").setLevel(logging.ERROR)
asyncio.run(main(sys.argv[1:]))
