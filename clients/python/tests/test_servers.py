"""An application that has used its client before real WSGI servers fork their workers."""

import json
import os
import socket
import subprocess
import sys
import tempfile
import unittest
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPConnection
from pathlib import Path

from cluster import PATIENCE, Cluster, wait_until
from quorate import Client

BINARY = os.environ.get("QUORATE_BINARY", "target/debug/quorate")
WORKERS, REQUESTS = 3, 60
APPLICATION = """
import json, os, quorate
group, name = quorate.Client(os.environ["PEER"], timeout=60), os.environ["NAME"]
stored, count = group.map(name), group.counter(f"{name}-count")
count.add(1)

def application(environ, respond):
    key = environ["PATH_INFO"]
    with group.lock(key, 60):
        stored.insert(key, key)
    answer = [os.getpid(), count.add(1), stored.get(key)]
    respond("200 OK", [])
    return [json.dumps(answer).encode()]
"""


class Servers(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cluster = Cluster(BINARY, size=1)
        cls.addClassCleanup(cluster.__exit__)
        (cls.peer,) = cluster.ready()

    def test_uwsgi(self):
        options = "--master --die-on-term --enable-threads --need-app --module app --http-socket"
        program = ["-c", "import pyuwsgi; pyuwsgi.run()"]
        self.check("uwsgi", [*program, "--processes", str(WORKERS), *options.split()])

    def test_gunicorn(self):
        options = "--preload --threads 2 app:application --bind"
        self.check("gunicorn", ["-m", "gunicorn", "--workers", str(WORKERS), *options.split()])

    def start(self, name, arguments):
        """Appends a listening socket to the arguments, and returns its port."""
        directory = tempfile.TemporaryDirectory()
        self.addCleanup(directory.cleanup)
        Path(directory.name, "app.py").write_text(APPLICATION)
        log = Path(directory.name, "log")
        with socket.create_server(("127.0.0.1", 0)) as listener, log.open("w") as output:
            server = subprocess.Popen(
                [sys.executable, *arguments, f"fd://{listener.fileno()}"],
                cwd=directory.name,
                env=os.environ | {"PEER": self.peer.url, "NAME": name, "HOME": directory.name},
                pass_fds=[listener.fileno()],
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
            )
            self.addCleanup(server.wait, PATIENCE)
            self.addCleanup(server.terminate)
            return listener.getsockname()[1], log

    def check(self, name, arguments):
        port, log = self.start(name, arguments)
        answers = []

        def ask(key):
            connection = HTTPConnection("127.0.0.1", port, timeout=PATIENCE)
            try:
                connection.request("GET", key)
                answer = json.load(connection.getresponse())
            except (OSError, ValueError) as error:
                raise AssertionError(log.read_text()) from error
            finally:
                connection.close()
            self.assertEqual(answer[2], key)
            return answer

        def several_workers_have_answered():
            with ThreadPoolExecutor(2 * WORKERS) as pool:
                answers.extend(pool.map(ask, [f"/{len(answers) + it}" for it in range(REQUESTS)]))
            return len({pid for pid, *_ in answers}) > 1

        wait_until("several workers", several_workers_have_answered)
        self.assertEqual(sorted(it[1] for it in answers), list(range(2, len(answers) + 2)))
        with Client(self.peer.url, timeout=PATIENCE) as group:
            self.assertEqual(group.map(name).size(), len(answers))
