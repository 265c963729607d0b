"""Clients' reconfigurations as changes of members, and their way to the leader and back."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from quorate.consensus.change import Change, MemberRole, NewMember
from quorate.consensus.engine import ChangeOutcome, MembershipAnswer
from quorate.consensus.membership import Configuration
from quorate.errors import SettingsError
from quorate.node.membership.reconfig_outcome import outcome_of, read_request, request_of
from quorate.node.membership.reconfig_relay import ReconfigRelay
from quorate.protocol.members_text import ServerLine
from quorate.protocol.zookeeper import ErrorCode
from quorate.service.controls import ReconfigDone
from quorate.service.reconfigurations import ReconfigRequest

from .fakes import eventually, run
from .test_membership_api import Leader, answers, desk_of

NOW = Configuration.of((1, 2, 3), (4,), addresses={1: "a:1", 2: "b:1", 3: "c:1", 4: "d:1"})


def change(joining: str = "", leaving: str = "", members: str = "") -> Change:
    request = ReconfigRequest(-1, joining, leaving, members, -1)
    return read_request(request_of(request)).change(NOW)


@pytest.mark.parametrize(
    ("asked", "expected"),
    [
        ({"joining": "server.5=e:1:2;3"}, Change(add=(NewMember(5, MemberRole.VOTER, "e:1"),))),
        (
            {"joining": "server.5=0.0.0.0:1:2:observer;3"},  # nobody can dial that
            Change(add=(NewMember(5, MemberRole.LEARNER),)),
        ),
        ({"leaving": "3,9"}, Change(remove=(3,))),
        ({"joining": "server.4=d:1:2:participant;3"}, Change(promote=(4,))),
        ({"joining": "server.3=c:1:2:observer;3"}, Change(demote=(3,))),
        ({"joining": "server.3=x:1:2;3"}, Change(addresses=((3, "x:1"),))),
        ({"joining": "server.3=c:1:2;3", "leaving": "3"}, Change()),  # what it is already
        ({"leaving": "9"}, Change()),
        (
            {"members": "server.1=a:1:2;3,server.2=b:1:2;3\nserver.5=e:1:2;3"},
            Change(add=(NewMember(5, MemberRole.VOTER, "e:1"),), remove=(3, 4)),
        ),
    ],
)
def test_lines_become_a_change(asked: dict[str, str], expected: Change) -> None:
    """Only what is different is changed."""
    assert change(**asked) == expected


@pytest.mark.parametrize(
    "request_",
    [{"joining": 1}, {"joining": "x"}, {"leaving": "x"}, {"version": "1"}, {"version": True}],
)
def test_a_malformed_request_is_refused(request_: dict[str, Any]) -> None:
    """It comes from another node, of whatever release."""
    with pytest.raises(SettingsError):
        read_request(request_)


@pytest.mark.parametrize(
    ("answer", "code"),
    [
        ({"code": 200}, ErrorCode.OK),
        ({"code": 412}, ErrorCode.BAD_VERSION),
        ({"code": 409}, ErrorCode.BAD_ARGUMENTS),
        ({"code": 400}, ErrorCode.BAD_ARGUMENTS),
        ({"code": 409, "retry": True}, ErrorCode.RECONFIG_IN_PROGRESS),
        ({"code": 409, "given_up": True}, ErrorCode.NEW_CONFIG_NO_QUORUM),
        ({"code": 202}, None),
        ({"code": 503}, None),
        ({"code": 504}, None),
    ],
)
def test_answers_become_error_codes(answer: dict[str, Any], code: ErrorCode | None) -> None:
    """What is not certain has no code."""
    assert outcome_of(answer) is code


# ---- at the leader -------------------------------------------------------------------------------


class NotingLeader(Leader):
    """Answers a change at once and again when it is over, and takes notes of lines."""

    def __init__(self) -> None:
        super().__init__()
        self.page |= {"configuration_index": 7, "configuration_committed": True}
        self.notes: list[tuple[ServerLine, ...]] = []

    def reconfig_lines(self, lines: tuple[ServerLine, ...]) -> None:
        self.notes.append(lines)

    def change_membership(self, token: int, change: Change) -> None:
        self.changes.append(change)
        call_soon = asyncio.get_running_loop().call_soon
        if self.outcome is not ChangeOutcome.REFUSED:
            accepted = MembershipAnswer(token, ChangeOutcome.ACCEPTED, 8)
            call_soon(self.desk.answered, accepted)
        call_soon(self.desk.answered, MembershipAnswer(token, self.outcome, 9, "for a reason"))


ADD = request_of(ReconfigRequest(-1, "server.9=z:1:2:observer;3", "", "", 7))


def test_the_leader_answers_when_it_is_over() -> None:
    """Not when it is begun; and the line is kept for the text, unless nothing comes of it."""
    leader = NotingLeader()
    leader.outcome = ChangeOutcome.DONE
    answer = answers(desk_of(leader), ADD)
    assert (answer["code"], answer["index"]) == (200, 9)
    assert [len(lines) for lines in leader.notes] == [1]
    leader.outcome = ChangeOutcome.GIVEN_UP
    assert outcome_of(answers(desk_of(leader), ADD)) is ErrorCode.NEW_CONFIG_NO_QUORUM
    leader.outcome = ChangeOutcome.REFUSED
    assert outcome_of(answers(desk_of(leader), ADD)) is ErrorCode.RECONFIG_IN_PROGRESS
    leader.outcome = ChangeOutcome.UNKNOWN
    assert outcome_of(answers(desk_of(leader), ADD)) is None
    assert [len(lines) for lines in leader.notes] == [1, 1, 0, 1, 0, 1]


def test_the_leader_compares_the_version() -> None:
    """The client's node may have been behind; what is the case already is done."""
    leader = NotingLeader()
    assert answers(desk_of(leader), ADD | {"version": 6})["code"] == 412
    same = {"ask": "reconfigure", "leaving": "9"}
    assert answers(desk_of(leader), same) == {
        "code": 200,
        "words": "nothing is to be changed",
        "index": 7,
    }
    leader.page["configuration_committed"] = False
    assert outcome_of(answers(desk_of(leader), ADD)) is ErrorCode.RECONFIG_IN_PROGRESS
    assert leader.changes == []


# ---- on the way to the leader -------------------------------------------------------------------


class Told:
    """The server, as far as the relay knows it."""

    def __init__(self) -> None:
        self.done: list[tuple[int, ErrorCode | None, int]] = []

    def control(self, event: ReconfigDone) -> None:
        self.done.append(event)


def test_a_request_waits_for_a_leader_and_always_comes_back() -> None:
    """While nobody leads nothing was asked; whoever gives up says that he does not know."""

    async def story() -> None:
        told, asked = Told(), []

        async def ask(request: dict[str, Any]) -> dict[str, Any]:
            asked.append(request)
            if request["leaving"] == "2":
                await asyncio.Event().wait()
            return {"code": 503} if len(asked) == 1 else {"code": 200, "index": 5}

        relay = ReconfigRelay(told, ask, lambda: None)
        relay.begin(ReconfigRequest(-1, "", "1", "", -1))
        await eventually(lambda: told.done)
        assert told.done == [(-1, ErrorCode.OK, 5)]
        assert len(asked) == 2
        relay.begin(ReconfigRequest(-2, "", "2", "", -1))
        await asyncio.sleep(0)
        relay.stop()
        await eventually(lambda: len(told.done) == 2)
        assert told.done[1] == (-2, None, 0)

    run(story)
