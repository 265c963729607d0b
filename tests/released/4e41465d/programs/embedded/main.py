"""Three processes are a cluster with no service beside them. Then a program is one on its own.

    BASE=7000 python main.py

Members reach each other on BASE+11 ...
"""

import asyncio
import logging
import os
import subprocess
import sys

import quorate
from poll import Poll, SharedPoll, VotedBefore
from quorate.objects.shipped import Counter, SharedCounter

BASE = int(os.environ.get("BASE", 7000))
PEERS = {number: f"127.0.0.1:{BASE + 10 + number}" for number in (1, 2, 3)}
PATIENT = {"start_timeout_ms": None, "session_timeout_ms": 40_000, "request_timeout_ms": 90_000}
VOTES = {f"{member}-{number}": "yes" for member in PEERS for number in range(5)}


def member(number):
    return quorate.member(number, f"data-{number}", peers=PEERS, objects=[Poll, Counter], **PATIENT)


def blocking_member(number):
    """Votes, and stays a member until its standard input ends."""
    with member(number) as me:
        assert isinstance(me, quorate.SyncMember)
        for count in range(5):
            me.client.object("/poll", Poll).vote(f"{number}-{count}", "yes")
            assert f"{number}-{count}" in me.local("/poll", Poll).votes
        me.client.object("/done", Counter).add()
        sys.stdin.read()


async def asyncio_member(others):
    async with member(1) as me:
        assert isinstance(me, quorate.Member)
        assert me.local("/nothing", Poll) == Poll()
        poll = me.client.object("/poll", SharedPoll)
        await asyncio.gather(*(poll.vote(f"1-{count}", "yes") for count in range(5)))
        assert await me.client.object("/done", SharedCounter).wait_for(2) == 2
        before = me.local("/poll", Poll)
        assert before.votes == VOTES

        others[0].kill()  # two of three are a majority
        try:
            await poll.vote("2-0", "no")
        except VotedBefore as error:
            assert error.args == ("2-0",)
        assert await poll.vote("late", "no") == len(VOTES) + 1
        assert me.local("/poll", Poll).votes == VOTES | {"late": "no"}
        assert before.votes == VOTES  # a copy never changes


def cluster():
    command = [sys.executable, __file__]
    others = [subprocess.Popen([*command, number], stdin=subprocess.PIPE) for number in "23"]
    try:
        asyncio.run(asyncio_member(others))
        with member(2) as me:  # the killed one returns, and has what it missed
            assert me.local("/poll", Poll).votes == VOTES | {"late": "no"}
    finally:
        for process in others:
            process.kill()
            process.communicate()


def alone():
    lines = []
    handler = logging.Handler()
    handler.emit = lines.append
    logging.getLogger("quorate.node").addHandler(handler)
    logging.getLogger("quorate.node").setLevel(logging.INFO)
    for visit in (1, 2):
        with quorate.member(1, "data-alone", objects=[Counter], **PATIENT) as me:
            assert me.local("/visits", Counter).value == visit - 1
            with me.client.lock("/lock"):
                assert me.client.object("/visits", Counter).add() == visit
            assert me.is_ready and me.leader == 1
    assert lines


if sys.argv[1:]:
    blocking_member(int(sys.argv[1]))
else:
    cluster()
    alone()
    print("every vote was counted once")
