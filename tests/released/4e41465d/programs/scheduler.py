"""One scheduler at a time, without asyncio: the first is killed, the second fails, the third ends.

QUORATE_SERVERS=127.0.0.1:2181,127.0.0.1:2182 python scheduler.py
"""

import os
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor

import quorate

PATH = "/scheduler/leader"


def connect(**more):
    return quorate.connect_sync(
        os.environ["QUORATE_SERVERS"], session_timeout_ms=40_000, request_timeout_ms=60_000, **more
    )


def lead_until_killed():
    def work(term):
        print(term.fence, flush=True)
        sys.stdin.read()  # ends if the parent does

    with connect(hangup_timeout_ms=2_000) as client:
        client.election(PATH, note=b"first").run(work)


def stand(note, work):
    with connect(hangup_timeout_ms=0) as client:
        election = client.election(PATH, note=note)

        def checked(term):
            leader = election.leader()
            assert (leader.note, leader.fence) == (note, term.fence) and term.is_sure
            with client.transaction(under=term) as change:
                change.create("/scheduler/terms/term-", note, sequential=True)
            return work(term)

        return election.run(checked)


def fail(term):
    raise LookupError(term.fence)


def until_candidates(client, count):
    while len(client.lock(PATH).contenders()) < count:
        time.sleep(0.01)


def main():
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with connect() as client, ThreadPoolExecutor() as threads:
        client.ensure("/scheduler/terms")
        election = client.election(PATH)
        assert election.leader() is None
        with subprocess.Popen([sys.executable, __file__, "first"], **pipes) as first:
            first_fence = int(first.stdout.readline())
            for leader in election.leaders():
                if leader is not None:
                    break
            assert (leader.note, leader.fence) == (b"first", first_fence)
            second = threads.submit(stand, b"second", fail)
            until_candidates(client, 2)
            third = threads.submit(stand, b"third", lambda term: term.fence)
            until_candidates(client, 3)
            client.sync("/scheduler")
            assert client.children("/scheduler/terms") == []
            first.kill()
        assert isinstance(second.exception(), LookupError), second.exception()
        assert first_fence < second.exception().args[0] < third.result()
        client.sync("/scheduler")
        terms = client.children_data("/scheduler/terms")
        assert [terms[name].data for name in sorted(terms)] == [b"second", b"third"]
        assert election.leader() is None
    print("three terms, one after the other")


if sys.argv[1:] == ["first"]:
    lead_until_killed()
else:
    main()
