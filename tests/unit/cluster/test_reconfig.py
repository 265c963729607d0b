"""Clients' reconfigurations as changes of members, and their way to the leader and back."""

from typing import Any

import pytest

from quorate.cluster.reconfig import outcome_of, read_request, relay_reconfig, request_of
from quorate.cluster.steps import at_once
from quorate.consensus.configuration import Configuration
from quorate.consensus.engine import ChangeOutcome
from quorate.consensus.member_change import Change, MemberRole, NewMember
from quorate.errors import SettingsError
from quorate.protocol.zookeeper import ErrorCode
from quorate.service.controls import ReconfigLines
from quorate.service.reconfigurations import ReconfigRequest
from support.scripted_node import ScriptedNode
from support.tasks import Script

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


def notes(node: ScriptedNode) -> list[tuple[Any, ...]]:
    return [each.lines for each in node.controls if isinstance(each, ReconfigLines)]


ADD = request_of(ReconfigRequest(-1, "server.9=z:1:2:observer;3", "", "", 7))


def test_the_leader_answers_when_it_is_over() -> None:
    """Not when it is started; and the line is kept for the text, unless nothing comes of it."""
    leader = ScriptedNode()
    leader.outcomes = [ChangeOutcome.ACCEPTED, ChangeOutcome.DONE]
    answer = leader.ask(ADD)
    assert (answer["code"], answer["index"]) == (200, 9)
    assert [len(lines) for lines in notes(leader)] == [1]
    leader.outcomes = [ChangeOutcome.ACCEPTED, ChangeOutcome.GIVEN_UP]
    assert outcome_of(leader.ask(ADD)) is ErrorCode.NEW_CONFIG_NO_QUORUM
    leader.outcomes = [ChangeOutcome.REFUSED]
    assert outcome_of(leader.ask(ADD)) is ErrorCode.RECONFIG_IN_PROGRESS
    leader.outcomes = [ChangeOutcome.ACCEPTED, ChangeOutcome.UNKNOWN]
    assert outcome_of(leader.ask(ADD)) is None
    assert [len(lines) for lines in notes(leader)] == [1, 1, 0, 1, 0, 1]


def test_the_leader_compares_the_version() -> None:
    """The client's node may have been behind; what is the case already is done."""
    leader = ScriptedNode()
    assert leader.ask(ADD | {"version": 6})["code"] == 412
    same = {"ask": "reconfigure", "leaving": "9"}
    assert leader.ask(same) == {
        "code": 200,
        "words": "nothing is to be changed",
        "index": 7,
    }
    leader.membership.is_committed = False
    assert outcome_of(leader.ask(ADD)) is ErrorCode.RECONFIG_IN_PROGRESS
    assert leader.changes == []


# ---- on the way to the leader -------------------------------------------------------------------


def test_a_request_waits_for_a_leader_and_always_comes_back() -> None:
    """While nobody leads nothing was asked; the outcome of a cancelled request is unknown."""
    done, answers = [], [{"code": 503}, {"code": 200, "index": 5}, {"code": 503}]

    def relay(token: int) -> Any:
        request = ReconfigRequest(token, "", "1", "", -1)
        return relay_reconfig(request, lambda _: at_once(answers.pop()), done.append)

    Script().run(relay(-1))
    Script().run_for(cancelled := relay(-2), 0)
    cancelled.close()
    assert done == [(-1, ErrorCode.OK, 5), (-2, None, 0)]
