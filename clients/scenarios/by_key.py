"""A cluster whose drivers dial the peers by key, through a relay on loopback."""

import contextlib
import os
import subprocess
from collections.abc import Iterator

from cluster import PATIENCE, Cluster, Peer, wait_until


@contextlib.contextmanager
def cluster(binary: str, relay_binary: str, token: str) -> Iterator[Cluster]:
    """Names each peer by its key, and sets `SCENARIO_CONNECT` for the drivers."""
    with contextlib.ExitStack() as stack:
        relay = subprocess.Popen([relay_binary], stdout=subprocess.PIPE, text=True)
        stack.enter_context(relay)
        stack.callback(relay.kill)
        url = relay.stdout.readline().strip()
        options = ["--relay", url, "--listen", "127.0.0.1:0"]
        group = stack.enter_context(Cluster(binary, options=options, token=token))
        leader = group.ready()[0]
        wait_until("the relay", lambda: count_relayed(leader, url) == len(group.peers))
        command = [binary, "token", "create", "by-key", "--monitor", "--connection-string"]
        command += ["--http", leader.url, "--http-token-file", leader.home / "token"]
        command += ["--timeout-ms", f"{PATIENCE}s"]
        os.environ["SCENARIO_CONNECT"] = subprocess.check_output(command, text=True)
        for peer in group.peers:
            peer.url = f"key:{peer.ask('/v1/status')['peer'][:10]}"
            peer.relay_port = int(url.rsplit(":", 1)[1])
        yield group


def count_relayed(peer: Peer, relay: str) -> int:
    listed = peer.ask("/v1/addresses") or {"members": []}
    return sum(f"{relay}/" in member["addresses"] for member in listed["members"])
