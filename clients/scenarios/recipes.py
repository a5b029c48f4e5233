"""Runs the worker that each client's page shows, against a real peer.

Usage: recipes.py QUORATE NODE_DIRECTORY. The npm package must be installed in the directory.
"""

import re
import subprocess
import sys
from pathlib import Path

from cluster import Cluster, wait_until
from quorate import Client

BOOK = Path(__file__).parents[2] / "book/src"
# The pages' limit on deliveries.
DELIVERIES = 5
PYTHON = """
import logging, sys, quorate
group, run = quorate.Client(sys.argv[1]), lambda value: 60 // value
"""
NODE = """
import { Client } from "quorate";
const [group, run] = [new Client(process.argv[1]), (value) => 60n / BigInt(value)];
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


binary, directory = sys.argv[1:]
with Cluster(binary, size=1) as cluster, Client(url := cluster.ready()[0].url) as group:
    check(group, [sys.executable, "-c", PYTHON + recipe("python.md"), url], directory)
    node = ["node", "--input-type=module", "-e", NODE + recipe("typescript.md"), url]
    check(group, node, directory)
print("ok: the workers of both pages")
