"""Runs the whole example, and kills a worker, the pusher and the leader, one at a time.

Usage: python test.py QUORATE_BINARY EXAMPLE_BINARY NPM_PACKAGE_DIRECTORY

It needs the Python package `quorate`, Node, ui/node_modules, and Chromium on PATH or in CHROMIUM.
"""

import contextlib
import itertools
import json
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from subprocess import DEVNULL, PIPE
from typing import Any

from quorate import Client

HERE = Path(__file__).resolve().parent

# The deadline of the whole test, in seconds. A busy machine may need much of it.
PATIENCE = 240


def name(number: int) -> str:
    # The page must show markup as text.
    return f"<b>{number}</b>.jpg"


def wait_until(condition: Callable[[], object]) -> None:
    while not condition():
        time.sleep(0.02)


class Process:
    """A child process that is read and written line by line, and killed when the test ends."""

    def __init__(self, *command: str | Path, stdout: int = PIPE, stderr: int | None = None) -> None:
        self.child = subprocess.Popen(command, stdin=PIPE, stdout=stdout, stderr=stderr, text=True)
        cleanup.callback(self.kill)

    def send(self, line: str) -> None:
        print(line, file=self.child.stdin, flush=True)

    def expect(self, pattern: str) -> str:
        """Skips lines until one matches, and returns the match."""
        for line in self.child.stdout or ():
            if found := re.search(pattern, line):
                return found[0]
        raise AssertionError(f"{self.child.args!r} ended before it printed {pattern}")

    def kill(self) -> None:
        self.child.kill()
        self.child.wait()


class Peer(Process):
    def __init__(self, directory: str, origin: str, port: str = "0") -> None:
        super().__init__(example, directory, port, origin)
        self.directory, self.origin = directory, origin
        self.url = self.expect(r"http://[\d.:]+")
        self.port = self.url.rpartition(":")[2]

    def restarted(self) -> "Peer":
        peer = Peer(self.directory, self.origin, self.port)
        peer.expect("^ready")
        return peer

    def push(self, numbers: range, *, until: int | None = None) -> None:
        """Types the images, and waits until the last one, or the image `until`, is pushed."""
        for number in numbers:
            self.send(f"{name(number)} 1280 {10 * number}")
        self.expect(re.escape(name(until or numbers[-1])))

    def status(self) -> Any:
        """Returns the peer's status, which is empty if the command has timed out."""
        # The exit code is ignored, because it also reports a group that is between two leaders.
        command = [quorate, "status", "--json", "--http", self.url]
        return json.loads(subprocess.run(command, stdout=PIPE, check=False).stdout or "{}")

    def is_leader(self) -> bool:
        return bool(self.status().get("role") == "leader")


def wait_for_voters(peers: list[Peer]) -> None:
    """Waits until all peers vote, so that the group survives the loss of any one."""
    wait_until(lambda: all(len(it.status().get("voters", ())) == len(peers) for it in peers))


def full_pipe() -> int:
    """Returns a file descriptor on which every write blocks."""
    _, writer = os.pipe()
    os.set_blocking(writer, False)
    os.write(writer, bytes(1 << 20))
    os.set_blocking(writer, True)
    return writer


def open_page(url: str) -> Process:
    found = map(shutil.which, [os.environ.get("CHROMIUM", "chromium"), "chromium-browser"])
    chromium = next(filter(None, found), None)
    assert chromium, "Chromium is not installed; install it or set CHROMIUM"
    page = Process("node", HERE / "test-page.mjs", chromium, url)
    # The end of stdin lets Node close Chromium, which a kill would leave running.
    cleanup.callback(page.child.communicate, timeout=100)
    return page


def look(page: Process, rows: int) -> Any:
    """Waits until the page has at least `rows` rows. Returns the report of test-page.mjs."""
    page.send(str(rows))
    return json.loads(page.expect("{.*}"))


def check(group: Client, page: Process, count: int) -> None:
    """Checks that the images 1 to `count` have one result each, in the group and on the page."""
    wait_until(lambda: group.queue("jobs").size() == 0)
    heights = {name(number): number for number in range(1, count + 1)}
    sizes = {key: {"width": 128, "height": height} for key, height in heights.items()}
    assert dict(group.map("thumbnails").items()) == sizes
    # A job that was pushed twice or recorded twice would be counted twice.
    assert group.counter("done").get() == count
    shown = look(page, count)["rows"]
    rows = [f"{key}: 128 x {height}" for key, height in heights.items()]
    assert sorted(shown) == sorted(rows), shown


def main() -> None:
    shutil.copytree(package, "site/node_modules/quorate")
    shutil.copy(HERE / "index.html", "site")
    serve = (sys.executable, "-um", "http.server", "-b", "127.0.0.1", "-d", "site", "0")
    origin = Process(*serve, stderr=DEVNULL).expect(r"http://[\d.:]+")
    peers = [Peer(directory, origin) for directory in "abc"]
    for peer in peers:
        peer.expect("^ready")
    # The clients prefer the first peer. It becomes the pusher, and should not be the leader too.
    peers.sort(key=Peer.is_leader)
    urls = [peer.url for peer in peers]
    group = cleanup.enter_context(Client(urls, timeout=60))
    page = open_page(f"{origin}/?ports={','.join(peer.port for peer in peers)}")
    worker = (sys.executable, HERE / "worker.py", *urls)

    # This worker blocks when it prints the name of its job, so it dies between claim and ack.
    blocked = Process(*worker, stdout=full_pipe())
    peers[0].push(range(1, 6))
    wait_until(lambda: any(job.lease for job in group.queue("jobs").items()))
    workers = [Process(*worker, stdout=DEVNULL) for _ in range(2)]
    blocked.kill()
    check(group, page, 5)
    print("ok: a worker was killed while it held a job")

    # The pusher is the peer that the page watches.
    wait_for_voters(peers)
    at = urls.index(look(page, 0)["peer"])
    peers[at].push(range(6, 26), until=8)
    peers[at].kill()
    peers[at - 1].push(range(26, 31))
    # The page must show a new result while its peer is down.
    wait_until(lambda: f"{name(30)}: 128 x 30" in look(page, 0)["rows"])
    peers[at] = peers[at].restarted()
    peers[at].push(range(1, 31))
    check(group, page, 30)
    print("ok: the pusher was killed, and restarted with the same input")

    wait_for_voters(peers)
    leader = next(filter(Peer.is_leader, itertools.cycle(peers)))
    pusher = next(peer for peer in peers if peer is not leader)
    pusher.push(range(31, 46), until=33)
    leader.kill()
    pusher.push(range(46, 51))
    check(group, page, 50)
    assert all(it.child.poll() is None for it in workers), "a worker has exited"
    print("ok: the leader was killed")


def time_out(*_: object) -> None:
    # An exception of another type might be caught and retried by the client.
    sys.exit(f"the test has not ended within {PATIENCE} s")


if len(sys.argv) != 4:
    sys.exit(__doc__)
quorate, example, package = (Path(it).absolute() for it in sys.argv[1:])
signal.signal(signal.SIGALRM, time_out)
signal.alarm(PATIENCE)
with tempfile.TemporaryDirectory(prefix="thumbnails-") as home, contextlib.ExitStack() as cleanup:
    # The peers find only each other.
    os.environ.update(HOME=home, XDG_RUNTIME_DIR=home, TMPDIR=home)
    os.chdir(home)
    main()
