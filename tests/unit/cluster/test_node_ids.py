"""Whose a node id is: the rules, one by one. Random histories: ../property/test_node_ids.py."""

import pytest

from quorate.cluster.node_ids import Claim, MemberRows, check_claim
from quorate.consensus import member_change
from quorate.consensus.configuration import Configuration
from quorate.consensus.member_change import Change, NewMember
from quorate.replication.incarnations import closing_incarnation, first_incarnation

ERA = 2
OWN = first_incarnation(ERA, b"\1" * 16)
OTHER = first_incarnation(ERA, b"\2" * 16)
OLD = first_incarnation(ERA - 1, b"\3" * 16)
CLOSED = closing_incarnation(0)
THREE = Configuration.of((1, 2, 3))


@pytest.mark.parametrize(
    ("row", "incarnation", "claim"),
    [
        (0, 0, Claim.GRANTED),  # nobody ever had this id
        (0, OWN, Claim.GRANTED),
        (OLD, 0, Claim.GRANTED),  # used in the cluster that this one was recovered from
        (OLD, OWN, Claim.GRANTED),
        (closing_incarnation(ERA - 1), OWN, Claim.GRANTED),
        (OWN - 1, 0, Claim.USED),  # a new directory: the old one was lost, or it is another node
        (OWN - 1, OTHER, Claim.USED),
        (OWN - 1, OWN, Claim.GRANTED),  # added, given up, asks again
        (OWN + 3, OWN + 3, Claim.GRANTED),
        (OWN + 3, OWN + 2, Claim.USED),  # an old copy
        (closing_incarnation(ERA), 0, Claim.CLOSED),
        (closing_incarnation(ERA), OWN + 9, Claim.CLOSED),
        (closing_incarnation(ERA), None, Claim.CLOSED),
        (0, first_incarnation(ERA + 1, b"\1" * 16), Claim.USED),  # of a later cluster
        (0, 1, Claim.USED),  # of an earlier one
    ],
)
def test_who_may_have_an_id(row: int, incarnation: int | None, claim: Claim) -> None:
    """The log's row decides, and the directory's own incarnation."""
    assert check_claim(row, ERA, incarnation) is claim


def test_where_the_log_has_no_row_links_are_remembered() -> None:
    """Stored directories may all begin at 1, so only the directory id tells them apart."""
    assert check_claim(0, 0, 1, is_known=False) is Claim.USED
    assert check_claim(0, 0, 1, is_known=True) is Claim.GRANTED
    assert check_claim(closing_incarnation(0), 0, 1, is_known=True) is Claim.CLOSED


def test_a_removed_member_does_not_slip_in_before_its_id_is_closed() -> None:
    """The leader knows of the removal before the log says that the id is closed."""
    assert check_claim(OWN, ERA, OWN) is Claim.GRANTED
    assert check_claim(OWN, ERA, OWN, has_left=True) is Claim.CLOSED


def test_ids_of_removed_members_are_closed_once_they_know() -> None:
    """Not while the removal may be taken back, not while they are told, and not twice."""
    log, rows = {3: 1}, MemberRows(0, 1, THREE)

    def writable(*informed: int) -> dict[int, int]:
        return rows.writable(rows.missing(lambda node: log.get(node, 0)), informed)

    smaller = member_change.requested(THREE, Change(remove=(2, 3)))
    rows.configured(member_change.joint(THREE, smaller))
    assert writable() == {}
    rows.configured(smaller)
    assert writable(2, 3) == {}
    assert writable(3) == {2: CLOSED}
    assert writable() == {2: CLOSED, 3: CLOSED}
    assert rows.has_left(2)
    log[2] = CLOSED
    assert writable() == {3: CLOSED}
    rows.configured(THREE)  # the entry was taken back
    assert not rows.has_left(3)
    assert writable() == {}


def test_a_restarted_node_closes_the_ids_that_its_replica_remembers() -> None:
    """It has not seen the configuration change."""
    rows = MemberRows(ERA, 1, Configuration.of((1, 2)), lambda: [3])
    assert rows.has_left(3)
    assert rows.missing(lambda _: OWN) == {3: closing_incarnation(ERA)}
    assert rows.writable({3: closing_incarnation(ERA)}, [3]) == {}


def test_members_that_were_only_planned_may_ask_again() -> None:
    """A change that is given up closes no id; who had a place before it and leaves is closed."""
    rows = MemberRows(0, 2, THREE)
    plan = member_change.planned(
        THREE, member_change.requested(THREE, Change(add=(NewMember(4),), remove=(1,)))
    )
    rows.configured(plan)
    rows.configured(member_change.given_up(plan))
    assert rows.missing(lambda _: 0) == {}
    rows.configured(plan)
    rows.configured(member_change.target_of(plan))
    assert rows.missing(lambda _: 0) == {1: CLOSED}


def test_starts_of_members_are_written_down_although_no_client_writes_there() -> None:
    """The one before the present: it names no batch that is still to come."""
    rows = MemberRows(ERA, 1, THREE)
    rows.started(2, OWN + 5)
    rows.started(3, OWN + 5)
    rows.started(9, OWN + 5)  # no member
    rows.started(1, OWN + 5)  # this node: its own batches say so
    log = {2: OWN, 3: OWN + 4}
    assert rows.missing(lambda node: log.get(node, 0)) == {2: OWN + 4}
    assert rows.writable({2: OWN + 4}, (2, 3)) == {2: OWN + 4}
