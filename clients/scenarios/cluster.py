"""Real peers in a private directory, and the faults that scenarios apply to them."""

import http.client
import json
import random
import signal
import socket
import subprocess
import tempfile
import time
from pathlib import Path

# The deadline of every wait, in seconds. A busy machine may need much of it.
PATIENCE = 90


def wait_until(what, find):
    deadline = time.monotonic() + PATIENCE
    while not (found := find()):
        if time.monotonic() > deadline:
            raise TimeoutError(f"timed out waiting for {what}")
        time.sleep(0.02)
    return found


def free_ports():
    # No outgoing connection takes a port of this range while its peer is down.
    for port in random.sample(range(20000, 32000), 1000):
        with socket.socket() as probe:
            try:
                probe.bind(("127.0.0.1", port))
            except OSError:
                continue
        yield port


class Peer:
    def __init__(self, binary, home, name, port, options, token):
        self.port, self.home = port, home
        # Set if the drivers dial by key.
        self.relay_port: int | None = None
        self.headers = {"authorization": f"Bearer {token}"} if token else {}
        self.url, self.log = f"http://127.0.0.1:{self.port}", home / f"{name}.log"
        self.command = [binary, "up", "--data-dir", name, "--http", f"127.0.0.1:{self.port}"]
        self.command += options
        self.start()

    def start(self):
        environment = dict.fromkeys(["HOME", "XDG_RUNTIME_DIR", "TMPDIR"], str(self.home))
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(
                self.command,
                cwd=self.home,
                env=environment,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
            )

    def kill(self):
        self.process.kill()
        self.process.wait()

    def pause(self):
        self.process.send_signal(signal.SIGSTOP)

    def restore(self):
        if self.process.poll() is None:
            self.process.send_signal(signal.SIGCONT)
        else:
            self.start()

    def ask(self, path, method="GET", body=None):
        """Returns the body of a successful response, or None."""
        assert self.process.poll() is None, f"a peer has exited:\n{self.log.read_text()}"
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=PATIENCE)
        try:
            headers = self.headers | ({"content-type": "application/json"} if body else {})
            connection.request(method, path, body and json.dumps(body), headers)
            response = connection.getresponse()
            return json.load(response) if response.status == 200 else None
        except ConnectionError:
            return None
        finally:
            connection.close()


class Cluster:
    def __init__(self, binary, size=3, options=(), token=None):
        """With the administrator's `token`, the peers refuse anonymous requests."""
        self._home = tempfile.TemporaryDirectory(prefix="quorate-clients-")
        binary, home = Path(binary).resolve(), Path(self._home.name)
        options = [*(["--expect", str(size)] if size > 1 else ["--bootstrap", "alone"]), *options]
        if token:
            (home / "token").touch(0o600)
            (home / "token").write_text(token)
            options += ["--http-token-file", "token"]
        ports = free_ports()
        self.peers = [
            Peer(binary, home, f"peer-{it}", next(ports), options, token) for it in range(size)
        ]

    def __enter__(self):
        return self

    def __exit__(self, *_):
        for peer in self.peers:
            peer.kill()
        self._home.cleanup()

    def restore(self):
        """Ends all faults, and waits for the election that may follow."""
        for peer in self.peers:
            peer.restore()
        self.ready()

    def ready(self):
        """Waits until all peers vote and take JSON writes. Returns them, the leader first."""

        def leader_first():
            # A peer that was paused still reports its old leader, but cannot serve a read.
            paths = ["/readyz", "/v1/kv?limit=1&keys_only=true"]
            if not all(peer.ask(path) for path in paths for peer in self.peers):
                return None
            statuses = {peer: peer.ask("/v1/status") for peer in self.peers}
            if not all(statuses.values()):
                return None
            peers = sorted(self.peers, key=lambda peer: statuses[peer]["role"] != "leader")
            first = statuses[peers[0]]
            is_complete = len(first["voters"]) == len(peers) and first["version"] >= 3
            return peers if first["role"] == "leader" and is_complete else None

        return wait_until("a leader", leader_first)
