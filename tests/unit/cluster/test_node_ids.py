"""Whose a node id is: the rules, one by one. Random histories: ../property/test_node_ids.py."""

from __future__ import annotations

import pytest

from quorate.cluster.incarnations import closing_incarnation, first_incarnation
from quorate.cluster.node_ids import Claim, MemberRows, check_claim, removed_in_log
from quorate.consensus import member_change
from quorate.consensus.configuration import Configuration
from quorate.consensus.entry import Entry, EntryKind, Recovered, SnapshotMeta
from quorate.consensus.member_change import Change, NewMember
from quorate.replication.batch import encode_entry, encode_sub_batch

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


def test_where_older_releases_wrote_no_rows_links_are_remembered() -> None:
    """Their directories all begin at 1, so only the directory id tells them apart."""
    assert check_claim(0, 0, 1, is_known=False) is Claim.USED
    assert check_claim(7, 0, None, is_known=False) is Claim.USED
    assert check_claim(7, 0, None, is_known=True) is Claim.GRANTED
    assert check_claim(7, 0, None) is Claim.USED
    assert check_claim(0, 0, None) is Claim.GRANTED
    assert check_claim(closing_incarnation(0), 0, None, is_known=True) is Claim.CLOSED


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


@pytest.mark.parametrize("is_in_snapshot", [False, True])
@pytest.mark.parametrize(("row", "left"), [(OWN, True), (OLD, False)])
def test_a_restarted_node_finds_removals_in_its_log(is_in_snapshot, row, left) -> None:
    """It closes the id of a removed member, but not of one that a recovery left behind."""
    two = Configuration.of((1, 2))

    def batch(index: int, incarnation: int) -> Entry:
        payload = encode_entry(0, [encode_sub_batch(3, incarnation, 1, b"")])
        return Entry(index, 1, EntryKind.BATCH, payload)

    removal = Entry(3, 1, EntryKind.CONFIGURATION, two.encode())
    claim = batch(4, OTHER)  # after a recovery, a new node 3 has begun to join
    stored = Recovered(snapshot=SnapshotMeta(2, 1, THREE.encode()), entries=[removal, claim])
    if not is_in_snapshot:
        first = Entry(1, 1, EntryKind.CONFIGURATION, THREE.encode())
        stored = Recovered(entries=[first, batch(2, row), removal, claim])
    rows = MemberRows(ERA, 1, two, removed_in_log(stored, ERA, lambda _: row * is_in_snapshot))
    assert rows.has_left(3) is left
    assert rows.missing(lambda _: row) == ({3: closing_incarnation(ERA)} if left else {})


@pytest.mark.parametrize(("era", "rows"), [(0, {}), (ERA, {1: OWN})])
def test_a_founder_that_is_removed_before_it_has_a_row_stays_removed(era, rows) -> None:
    """A restarted leader must not give its id to a new directory."""
    removal = Entry(3, 1, EntryKind.CONFIGURATION, Configuration.of((1, 2)).encode())
    stored = Recovered(snapshot=SnapshotMeta(2, 1, THREE.encode()), entries=[removal])
    assert removed_in_log(stored, era, lambda node: rows.get(node, 0)) == {3}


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
