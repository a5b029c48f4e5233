"""Runs the scenarios, or the benchmark, against the drivers of all clients at once."""

import argparse
import asyncio
import json
import os
import secrets
import shlex
import statistics
import time

import by_key
import overload
import scenarios
from cluster import PATIENCE, Cluster
from link import thin_link

BENCH_ROUNDS = 9
BENCH_WRITES = 1000
COMPARE_ROUNDS = 5
ADMINISTRATOR = secrets.token_hex(16)
# Drivers on thin links start one after another. Their large writes would otherwise all arrive at
# once, and a busy machine would not commit them within the short timeout.
STAGGERED = asyncio.Lock()
STAGGER = 0.1


class Driver:
    """One driver process. Concurrent scenarios can share it, and take turns."""

    def __init__(self, client, process):
        self.client, self.process, self.turn = client, process, asyncio.Lock()

    def name(self, name):
        """Returns a name that no other client and no other phase uses."""
        return f"{self.client.prefix}-{name}"

    async def send(self, do, **arguments):
        line = json.dumps({"do": do} | {name.rstrip("_"): it for name, it in arguments.items()})
        async with self.turn:
            self.process.stdin.write(f"{line}\n".encode())
            try:
                answer = await asyncio.wait_for(self.process.stdout.readline(), PATIENCE)
            except asyncio.TimeoutError:
                raise AssertionError(f"no answer to {line:.300}") from None
        assert answer, f"the driver has exited at {line:.300}"
        answer = json.loads(answer)
        if "error" in answer:
            raise scenarios.Refused(answer, line)
        return answer.get("ok")

    def collection(self, kind, name):
        """Returns a function that runs an operation on a collection."""
        return lambda op, **more: self.send("call", kind=kind, name=self.name(name), op=op, **more)


class Client:
    """The drivers of one client in one phase. They all begin at the leader."""

    def __init__(self, prefix, command, peers, timeout, token=None):
        self.prefix, self.command, self.peers = prefix, shlex.split(command), peers
        self.environment = os.environ | {"SCENARIO_TIMEOUT": str(timeout)}
        if token:
            self.environment["SCENARIO_TOKEN"] = token
        self.processes, self.links = [], []

    async def start(self, peers=None):
        """Starts a driver that knows all peers, or the given number of them."""
        return await self._start([peer.url for peer in self.peers[:peers]])

    async def start_on_thin_link(self) -> Driver:
        """Starts a driver that reaches the leader over a link of its own."""
        leader = self.peers[0]
        link = await thin_link(leader.relay_port or leader.port)
        port = link.sockets[0].getsockname()[1]
        url = f"{leader.url}@{port}" if leader.relay_port else f"http://127.0.0.1:{port}"
        self.links.append(link)
        async with STAGGERED:
            await asyncio.sleep(STAGGER)
            return await self._start([url])

    async def _start(self, urls: list[str]) -> Driver:
        pipe = asyncio.subprocess.PIPE
        process = await asyncio.create_subprocess_exec(
            *self.command, *urls, env=self.environment, stdin=pipe, stdout=pipe, limit=16 << 20
        )
        self.processes.append(process)
        driver = Driver(self, process)
        await driver.send("collections")
        return driver

    async def stop(self):
        for process in self.processes:
            if process.returncode is None:
                process.kill()
            # After a failure, a scenario may still be reading the output.
            process.stdin.close()
            await process.wait()
        for link in self.links:
            link.close()


class Barrier:
    """Runs `action` in a thread once all parties wait, and then lets them go on."""

    def __init__(self, parties, action):
        self.missing, self.action, self.passed = parties, action, asyncio.Event()

    async def __call__(self):
        self.missing -= 1
        if self.missing == 0:
            await asyncio.to_thread(self.action)
            self.passed.set()
        await self.passed.wait()


class Fault:
    """One fault for all scenarios of a phase. Each scenario awaits `begin` and then `end`."""

    def __init__(self, parties, begin, cluster, peers):
        self._ready = Barrier(parties, lambda: None)
        self._begun = Barrier(parties, lambda: begin(peers))
        self.end = Barrier(parties, cluster.restore)

    async def begin(self, repeat=None):
        """Waits for the fault, which strikes in the middle of the calls of `repeat`."""
        await self._ready()
        if repeat:
            await repeat()
        begun = asyncio.ensure_future(self._begun())
        while repeat and not begun.done():
            await repeat()
        await begun


async def run_scenario(scenario, driver, *fault):
    try:
        await scenario(driver, *fault)
    except Exception as error:
        raise AssertionError(f"{driver.client.prefix}: {scenario.__name__} failed") from error


def narrow_token(peer, prefix, listed):
    """Creates a token that has only the grants that the scenarios declare."""
    grants = [grant for it in listed for grant in it.grants(lambda name: f"{prefix}-{name}")]
    return peer.ask("/v1/access/tokens", "POST", {"name": prefix, "grants": grants})["token"]


async def run_phase(cluster, commands, phase, timeout, begin, listed):
    """Runs each client as the administrator, and with a narrow token if the scenarios have one."""
    peers, began = cluster.ready(), time.monotonic()
    tokens = {}
    for name in commands:
        narrow = f"{name}-narrow-{phase}"
        tokens[name, f"{name}-{phase}"] = ADMINISTRATOR
        if all(hasattr(scenario, "grants") for scenario in listed):
            tokens[name, narrow] = narrow_token(peers[0], narrow, listed)
    # The check's reads make every peer apply the tokens.
    peers = cluster.ready()
    clients = [Client(it, commands[name], peers, timeout, tokens[name, it]) for name, it in tokens]
    fault = [Fault(len(clients) * len(listed), begin, cluster, peers)] if begin else []
    tasks = []
    try:
        for driver in await asyncio.gather(*(client.start() for client in clients)):
            tasks += [asyncio.create_task(run_scenario(it, driver, *fault)) for it in listed]
        await asyncio.gather(*tasks)
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        await asyncio.gather(*(client.stop() for client in clients))
    elapsed = time.monotonic() - began
    print(f"ok: {phase}: {len(listed)} scenarios for {', '.join(commands)} in {elapsed:.0f} s")


async def bench(cluster, commands):
    print("| Client | Writes/s | Plain HTTP loop | Ratio (target: 0.7) |\n|---|---:|---:|---:|")
    for name, command in commands.items():
        client, rounds = Client(name, command, cluster.ready(), PATIENCE), []
        try:
            driver = await client.start()
            for number in range(1 + BENCH_ROUNDS):
                rates = {}
                for plain in (False, True) if number % 2 else (True, False):
                    seconds = await driver.send("bench", name=name, count=BENCH_WRITES, plain=plain)
                    rates[plain] = BENCH_WRITES / seconds
                rounds.append((rates[False], rates[True], rates[False] / rates[True]))
        finally:
            await client.stop()
        # The first round warms up.
        ours, plain, ratio = map(statistics.median, zip(*rounds[1:], strict=True))
        print(f"| {name} | {ours:,.0f} | {plain:,.0f} | {ratio:.2f} |", flush=True)


async def alternate(drivers: list[Driver], tasks: int) -> list[list[float]]:
    """Returns the writes per second of each driver in each round."""
    rates = dict.fromkeys(drivers, 128.0)
    rounds = []
    for number in range(2 + COMPARE_ROUNDS):
        for driver in drivers if number % 2 else reversed(drivers):
            # A round lasts about a second.
            count = max(int(rates[driver]), 2 * tasks)
            seconds = await driver.send("inserts", name="compared", count=count, tasks=tasks)
            rates[driver] = count / seconds
        rounds.append(list(rates.values()))
    # Two rounds warm up.
    return rounds[2:]


async def compare(cluster: Cluster, commands: dict[str, str], baselines: dict[str, str]) -> None:
    print("| Client | In flight | Writes/s | Baseline | Ratio |\n|---|---:|---:|---:|---:|")
    for name, baseline in baselines.items():
        pair = (commands[name], baseline)
        clients = [Client(name, command, cluster.ready(), PATIENCE) for command in pair]
        try:
            drivers = [await client.start(peers=1) for client in clients]
            for tasks in (1, 64):
                rounds = [(new, old, new / old) for new, old in await alternate(drivers, tasks)]
                new, old, ratio = map(statistics.median, zip(*rounds, strict=True))
                print(f"| {name} | {tasks} | {new:,.0f} | {old:,.0f} | {ratio:.2f} |", flush=True)
        finally:
            await asyncio.gather(*(client.stop() for client in clients))


async def overload_all(cluster: Cluster, commands: dict[str, str]) -> None:
    print(overload.HEADER)
    missed = []
    for name, command in commands.items():
        client = Client(name, command, cluster.ready(), overload.TIMEOUT, ADMINISTRATOR)
        try:
            driver = await client.start()
            if not await overload.run(cluster, name, driver.send):
                missed.append(name)
        finally:
            await client.stop()
    assert not missed, f"a target was missed by {', '.join(missed)}"


async def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--bench", action="store_true", help="run the benchmark instead")
    parser.add_argument("--overload", action="store_true", help="overload the group instead")
    parser.add_argument(
        "--baseline",
        action="append",
        default=[],
        metavar="NAME=COMMAND",
        help="with --bench, compare the driver NAME with this one",
    )
    parser.add_argument("--phase", choices=[name for name, *_ in scenarios.PHASES], help="run one")
    parser.add_argument("--relay", metavar="PROGRAM", help="dial by key through this relay")
    parser.add_argument("quorate", help="the path of the command")
    parser.add_argument("drivers", nargs="+", metavar="NAME=COMMAND", help="a client's driver")
    options = parser.parse_args()
    if not all("=" in it for it in options.drivers + options.baseline):
        parser.error("a driver is NAME=COMMAND, such as rust=target/debug/examples/scenario_driver")
    commands = dict(it.split("=", 1) for it in options.drivers)
    baselines = dict(baseline.split("=", 1) for baseline in options.baseline)
    if baselines and not (options.bench and baselines.keys() <= commands.keys()):
        parser.error("--baseline needs --bench, and a driver of the same name")
    if options.relay and options.bench:
        parser.error("the benchmark compares with plain HTTP, so it cannot run with --relay")
    if options.relay:
        peers = by_key.cluster(options.quorate, options.relay, ADMINISTRATOR)
    else:
        peers = Cluster(options.quorate, token=None if options.bench else ADMINISTRATOR)
    with peers as cluster:
        if baselines:
            await compare(cluster, commands, baselines)
        elif options.overload:
            await overload_all(cluster, commands)
        elif options.bench:
            await bench(cluster, commands)
        else:
            for phase in scenarios.PHASES:
                if options.phase in (None, phase[0]):
                    await run_phase(cluster, commands, *phase)


asyncio.run(main())
