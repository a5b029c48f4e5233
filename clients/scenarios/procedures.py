"""Calls the procedures of the booking example from Python and TypeScript.

Usage: procedures.py BOOKING NODE_DIRECTORY. The npm package must be installed in the directory.
The clients' first two peers are mocks without procedures.
"""

import asyncio
import contextlib
import os
import re
import subprocess
import sys
import tempfile
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import httpx
from quorate import AsyncClient, Client, QuorateError

NODE = """
import assert from "node:assert/strict";
import { Client } from "quorate";
const group = new Client(process.argv.slice(1), { timeoutMs: 60000 });
assert.equal(await group.callProcedure("reserve", 3), null);
await assert.rejects(group.callProcedure("reserve", 3), { code: "refused" });
await assert.rejects(group.callProcedure("reserve", "3"), { kind: "invalid_input" });
assert.deepEqual(await group.callProcedure("mine"), [1, 2, 3]);
await group.close();
"""


@contextlib.contextmanager
def peer(command: list[str], home: str) -> Iterator[str]:
    """Runs a peer, and yields its URL once it is ready."""
    variables = os.environ | {"HOME": home, "XDG_RUNTIME_DIR": home}
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
    with subprocess.Popen(command, env=variables, text=True, **pipes) as process:
        try:
            printed = ""
            while not (url := re.search(r"http://[\d.]+:\d+", printed)) or "ready: " not in printed:
                printed += next(process.stdout)
            yield url[0]
        finally:
            process.kill()


@contextlib.contextmanager
def without_procedures(service: str) -> Iterator[str]:
    """Serves a copy of the service's status, and so wins a client's survey."""
    status = httpx.get(f"{service}/v1/status", trust_env=False, timeout=60).content

    class Handler(BaseHTTPRequestHandler):
        def respond(self, code: int, body: bytes) -> None:
            self.rfile.read(int(self.headers.get("content-length", 0)))
            self.send_response_only(code)
            self.send_header("content-length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        def do_GET(self) -> None:
            self.respond(200, status)

        def do_POST(self) -> None:
            self.respond(503, b'{"error":"no_such_procedure","message":"no","hint":"none"}')

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield f"http://127.0.0.1:{server.server_port}"
        server.shutdown()


def refusal(group: Client, name: str, arguments: object) -> str | None:
    try:
        group.call_procedure(name, arguments)
    except QuorateError as error:
        return error.code
    return None


async def reserve(urls: list[str], seat: int) -> None:
    async with AsyncClient(urls, timeout=60) as group:
        await group.call_procedure("reserve", seat)


booking, directory = sys.argv[1:]
with (
    tempfile.TemporaryDirectory() as home,
    peer([booking, "--data-dir", f"{home}/one"], home) as service,
    without_procedures(service) as first,
    without_procedures(service) as second,
    Client(urls := [first, second, service], timeout=60) as group,
):
    assert group.call_procedure("reserve", 1) is None
    assert refusal(group, "reserve", 1) == "refused"
    assert refusal(group, "reserve", {"seat": 1}) == "invalid_arguments"
    asyncio.run(reserve(urls, 2))
    assert group.call_procedure("mine") == [1, 2]
    subprocess.run(["node", "--input-type=module", "-e", NODE, *urls], cwd=directory, check=True)
print("ok: the procedures of both clients")
