"""Threads that share out work through quorate, without asyncio.

    QUORATE_SERVERS=127.0.0.1:2181,127.0.0.1:2182 python crew.py

Jobs lie in a queue. A job is taken by whoever makes the ephemeral znode for it, so it is free again
if its worker dies.
"""

import os
import threading

import quorate

SERVERS = os.environ["QUORATE_SERVERS"]
JOBS = 12


def take(client):
    """The name of a job that is ours now, or None: all are taken or done."""
    for name in client.children("/jobs"):
        try:
            with client.transaction() as claim:
                claim.check(f"/jobs/{name}")
                claim.create(f"/claims/{name}", ephemeral=True)
        except (quorate.NodeExists, quorate.NoNode):
            continue
        return name
    return None


def work(client, results):
    while (name := take(client)) is not None:
        number = int(client.get(f"/jobs/{name}").data)
        results.append(number * number)
        with client.transaction() as done:
            done.delete(f"/jobs/{name}")
            done.delete(f"/claims/{name}")


def main():
    results = []
    with quorate.connect_sync(SERVERS, auth=("crew", "secret")) as client:
        client.create("/jobs")
        client.create("/claims")
        for number in range(JOBS):
            client.create("/jobs/job-", b"%d" % number, sequential=True)
        crew = [threading.Thread(target=work, args=(client, results)) for _ in range(3)]
        with client.watch("/jobs", recursive=True) as events:
            for thread in crew:
                thread.start()
            deleted = 0
            for event in events:
                deleted += event.kind is quorate.EventKind.DELETED
                if deleted == JOBS:
                    break
        for thread in crew:
            thread.join()
        assert client.exists("/jobs").num_children == 0
        client.delete("/jobs")
        client.delete("/claims")
    assert sorted(results) == [number * number for number in range(JOBS)]
    print(f"{JOBS} jobs, each done once")


main()
