"""Who founds, who joins, who is replaced, and with which id."""

import itertools
from typing import Any

import pytest

from quorate.cluster.seats import (
    NO_ID,
    Choice,
    Seat,
    Step,
    check_seat,
    choose_step,
    fresh_id,
    shows_removal,
)
from quorate.consensus.configuration import Configuration
from quorate.consensus.member_change import Change, MemberRole, NewMember, first_step, requested

FOUNDERS = ("a:1", "b:1", "c:1")
ADDRESSES = dict(enumerate(FOUNDERS, 1))
THREE = Configuration.of(ADDRESSES, addresses=ADDRESSES)
NEW = {"state": "new"}
SILENT = {"words": "it cannot be reached"}
FOUNDED = {"state": "begun", "cluster_id": "c1", "yours": "old"}


def choose(address: str, answers: dict[str, Any], sign: str = "") -> Choice:
    return choose_step(
        address=address, directory_id="mine", founders=FOUNDERS, answers=answers, cluster_sign=sign
    )


def test_a_cluster_is_founded_only_where_none_can_be() -> None:
    """Of all combinations: by a founder, if all founders say so, and nothing speaks of one."""
    kinds = (NEW, SILENT, FOUNDED)
    for own, sign, *answers in itertools.product(("a:1", "e:1"), ("", "seen"), kinds, kinds, kinds):
        choice = choose(own, dict(zip(("b:1", "c:1", "d:1"), answers, strict=True)), sign)
        if FOUNDED in answers:
            assert (choice.step, choice.cluster_id) == (Step.JOIN, "c1")
            assert len(choice.members) == answers.count(FOUNDED)
        elif own == "a:1" and not sign and answers[:2] == [NEW, NEW]:
            assert choice.step is Step.FOUND
        else:
            assert choice.step is Step.WAIT
            assert choice.reason


def test_a_wait_names_who_is_missing() -> None:
    """With the address and the error, and not those that answer."""
    reason = choose("a:1", {"b:1": NEW, "c:1": SILENT}).reason
    assert "c:1: it cannot be reached" in reason
    assert "b:1" not in reason


def test_a_founder_that_missed_the_news_keeps_its_id() -> None:
    """The others began with this very directory."""
    assert choose("a:1", {"b:1": FOUNDED | {"yours": "mine"}}, "seen").step is Step.FOUND


def test_no_choice_is_made_between_two_clusters() -> None:
    """An address in the settings is wrong, and the node cannot tell which."""
    choice = choose("a:1", {"b:1": FOUNDED, "c:1": FOUNDED | {"cluster_id": "c2"}})
    assert choice.step is Step.WAIT
    assert "b:1 to c1, c:1 to c2" in choice.reason


def test_a_fresh_id_was_never_used() -> None:
    """It is above the members, unless one of them has about the highest id there is."""
    assert fresh_id((1, 2, 5), {3, 6, 7}.__contains__) == 8
    assert fresh_id((1, NO_ID), {2}.__contains__) == 3


def seat(
    answering: tuple[int, ...] = (1, 2),
    linked: tuple[int, ...] = (1, 2),
    now: Configuration = THREE,
    **new: Any,
) -> Seat:
    member = NewMember(**{"node_id": 4, "address": "c:1"} | new)
    return check_seat(member, now, ADDRESSES, answering=answering, linked=linked)


def test_a_dead_member_is_replaced() -> None:
    """Only the one at that address, and not by itself."""
    assert seat() == Seat(replaces=(3,))
    assert seat(address="d:1") == seat(node_id=3) == Seat()


@pytest.mark.parametrize(
    ("answering", "linked", "is_temporary"),
    [((3,), (3,), False), ((3,), (), True), ((), (3,), True)],
)
def test_a_member_with_any_sign_of_life_stays(
    answering: tuple[int, ...], linked: tuple[int, ...], is_temporary: bool
) -> None:
    """One that has just died, or hangs, is waited for."""
    found = seat(answering, linked)
    assert (found.replaces, found.is_temporary) == ((), is_temporary)
    assert "belongs to node 3" in found.refusal


def test_a_replacement_keeps_the_role_and_waits_for_other_changes() -> None:
    """A learner in a voter's place would lower the tolerance unasked."""
    assert "--join-as voter" in seat(role=MemberRole.LEARNER).refusal
    changing = first_step(THREE, requested(THREE, Change(add=(NewMember(9),))))
    assert seat(now=changing).is_temporary


@pytest.mark.parametrize(
    ("answer", "member_at", "is_removed"),
    [
        ({"absent_at": 9}, 5, True),
        ({"absent_at": 3}, 5, False),
        ({"absent_at": 9}, None, False),
        ({"absent_at": 9, "is_id_used": True}, None, True),
        ({"is_id_used": True}, None, False),
        ({}, 5, False),
    ],
)
def test_only_a_later_configuration_proves_a_removal(
    answer: dict[str, Any], member_at: int | None, is_removed: bool
) -> None:
    """Not an outdated leader's; and a node that is not added yet is out only if its id is gone."""
    assert shows_removal(answer, member_at) is is_removed
