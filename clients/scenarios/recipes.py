"""Runs the worker that each client's page shows, against a real peer.

Usage: recipes.py QUORATE NODE_DIRECTORY. The npm package must be installed in the directory.
"""

import contextlib
import itertools
import re
import subprocess
import sys
import threading
from pathlib import Path

from cluster import PATIENCE, Cluster, wait_until
from quorate import Client, QuorateError

BOOK = Path(__file__).parents[2] / "book/src"
# The pages' limit on deliveries.
DELIVERIES = 5
PYTHON = """
import logging, sys, quorate
group = quorate.Client(sys.argv[1])
run = lambda value: "x" * 1000 if value == "large" else 60 // value
"""
NODE = """
import { Client } from "quorate";
const group = new Client(process.argv[1]);
const run = (value) => (value === "large" ? "x".repeat(1000) : 60n / BigInt(value));
"""


def recipe(page):
    (block,) = re.findall(r"```\w+\n([^`]*jobs-dead[^`]*)```", (BOOK / page).read_text())
    return block


def check(group, command, directory):
    jobs, dead, results = group.queue("jobs"), group.queue("jobs-dead"), group.map("results")
    jobs.push("exhausted")
    for _ in range(DELIVERIES):
        jobs.claim().nack()
    jobs.push(0)
    expected = {str(jobs.push(number)): 60 // number for number in (1, 2, 3)}
    with subprocess.Popen(command, cwd=directory, stderr=subprocess.PIPE, text=True) as worker:
        try:
            wait_until("the good jobs", lambda: results.size() == 3 or worker.poll() is not None)
        finally:
            worker.kill()
        said = worker.stderr.read()
    assert dict(results.items()) == expected, said
    assert [it.value for it in dead.items()] == ["exhausted"], said
    assert "by zero" in said, said
    for collection in (jobs, dead, results):
        collection.drop()


def check_full_quota(group: Client, command: list[str], directory: str) -> None:
    jobs, results = group.queue("jobs"), group.map("results")
    # The result is larger than its job, so the quota refuses it.
    job = jobs.push("large")
    keys = (f"fill/{number}" for number in itertools.count())
    for size in (10_000, 100, 1):
        with contextlib.suppress(QuorateError):
            while True:
                group.kv.put(next(keys), "x" * size)
    with subprocess.Popen(command, cwd=directory, stderr=subprocess.PIPE, text=True) as worker:
        # Killing the worker ends the wait for its lines.
        deadline = threading.Timer(PATIENCE, worker.kill)
        deadline.start()
        try:
            refusals = (line for line in worker.stderr if "--max-state-bytes" in line)
            assert len(list(itertools.islice(refusals, 3))) == 3
            assert [found.deliveries for found in jobs.items()] == [1]
            group.kv.delete_prefix("fill/")
            wait_until("the result", lambda: results.get(str(job)))
        finally:
            deadline.cancel()
            worker.kill()
    for collection in (jobs, results):
        collection.drop()


binary, directory = sys.argv[1:]
with (
    Cluster(binary, size=1, options=["--max-state-bytes", "100kB"]) as cluster,
    Client(url := cluster.ready()[0].url) as group,
):
    python = [sys.executable, "-c", PYTHON + recipe("python.md"), url]
    node = ["node", "--input-type=module", "-e", NODE + recipe("typescript.md"), url]
    for command in (python, node):
        check(group, command, directory)
        check_full_quota(group, command, directory)
print("ok: the workers of both pages")
