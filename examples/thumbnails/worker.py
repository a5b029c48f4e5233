"""Computes the size of a thumbnail for each job. Usage: python worker.py PEER_URL..."""

import sys

from quorate import Client, LostError, OutcomeUnknownError, UnavailableError

LONGEST_SIDE = 128


def shrink(size: dict[str, int]) -> dict[str, int]:
    longest = max(*size.values(), LONGEST_SIDE)
    return {side: max(1, pixels * LONGEST_SIDE // longest) for side, pixels in size.items()}


with Client(sys.argv[1:]) as group:
    jobs, thumbnails, done = group.queue("jobs"), group.map("thumbnails"), group.counter("done")
    while True:
        try:
            # The claim renews itself. If this process dies, another worker gets the job after 5 s.
            with jobs.claim(ttl=5) as job:
                name = job.value["name"]
                print(f"{name!r}: delivery {job.deliveries}", flush=True)
                result = thumbnails.insert.step(name, shrink(job.value["size"]))
                # Only one ack of a job succeeds, and a refused ack undoes the other steps.
                group.transaction(then=[job.ack.step(), result, done.add.step(1)])
        except (LostError, OutcomeUnknownError, UnavailableError) as error:
            # The job is either recorded or delivered again.
            print(error, file=sys.stderr)
