"""The requests of groups under an access policy: team B learns and blocks nothing of team A."""

import pytest

from quorate.protocol import zookeeper_client as wire
from quorate.protocol.access import Grant, Policy
from quorate.protocol.cut_turns import ASK, END, TURN, Turn
from quorate.protocol.groups import Presence
from quorate.protocol.jute import INT, LONG, encode_buffer, encode_strings
from quorate.protocol.moves import PIN, STOP, UNPIN
from quorate.protocol.zookeeper import ErrorCode, OpCode
from quorate.protocol.zookeeper_client import Part
from quorate.tree.access.rights import ALL
from quorate.tree.groups import teams
from quorate.tree.tree import Tree
from support.group_trees import Caller, Namespace, code_of, decide, page, prepare, reshard
from support.mutants import catches

CUT = Part(OpCode.CUT, LONG.pack(1) + INT.pack(10))


def two_teams():
    """The groups, and the sessions of A and B in the first. /a/far is in the second."""
    space = Namespace(Tree(), Tree())
    space.create(b"/a", b"/a/far", b"/a/near", b"/b", *[b"/b/%d" % n for n in range(9)])
    space.reshard(b"/a/far", 2)
    grants = [Grant(f"/{name}".encode(), "sasl", name, ALL) for name in "ab"]
    for tree in space.trees.values():
        tree.begin_batch(1_000, 3)
        tree.state.set_policy(Policy(1, True, {}, grants, {}))
    return space, *[Caller(space.trees[1], ("sasl", name)) for name in "ab"]


def in_view(part):
    return Part(OpCode.IN_VIEW, LONG.pack(1) + INT.pack(part.opcode) + part.body)


def knows_no_teams(patches):
    patches.put(teams, "team_of", lambda *_: {})
    patches.put(teams, "team_number", lambda *_: 0)


@pytest.mark.parametrize("path", [b"/a/far", b"/a/near", b"/a/locked", b"/a/missing"])
def test_all_paths_of_another_team_look_alike(path):
    """Neither MOVED, a wait nor NoNode comes before the refusal."""
    space, a, b = two_teams()
    a.do(prepare(space.new_id(2), wire.create(b"/a/locked", b"")), CUT)
    reads = [wire.get(each, path, watch=False) for each in (OpCode.GET_DATA, OpCode.EXISTS)]
    reads += [page(path), page(path, b"stat"), Part(OpCode.COUNT, encode_buffer(path))]
    for read in [*reads, *map(in_view, reads)]:
        assert (b.must_wait(read), b.ask(read).error) == (False, ErrorCode.NO_AUTH)
    for target in (2, PIN, UNPIN, STOP):
        assert b.send(reshard(path, target)).error == ErrorCode.NO_AUTH
    assert code_of(b.send(prepare(space.new_id(2), wire.create(path, b"")))) == ErrorCode.NO_AUTH
    probe = Part(OpCode.CLAIM, LONG.pack(0) + INT.pack(0) + encode_strings([path]))
    assert b.do(probe).body == bytes([Presence.UNSURE])


def test_lists_of_shards_and_moves_name_only_granted_paths():
    """The team that owns them still sees them."""
    _, a, b = two_teams()
    a.do(reshard(b"/a/near", 2), CUT)
    for read in (
        Part(OpCode.MOVES, b""),
        Part(OpCode.PENDING, b"1"),
        in_view(Part(OpCode.MAP, b"")),
    ):
        assert [b"/a/" in each.ask(read).body for each in (a, b)] == [True, False]


def test_a_client_without_a_grant_takes_no_turn_and_no_place_in_the_ledger():
    """These requests need no path."""
    space, _, _ = two_teams()
    turns = (Part(OpCode.TURN, ASK.pack(0, 0)), Part(OpCode.END_TURN, END.pack(0, 0, 9_000)))
    for part in (prepare(space.new_id(2)), decide(space.new_id(1), [2]), *turns):
        assert space.clients[1].send(part).error == ErrorCode.NO_AUTH


@catches(knows_no_teams)
def test_a_team_takes_half_of_the_ledger_and_of_the_shards_at_most(monkeypatch):
    """Further logins without grants do not make it another team."""
    monkeypatch.setattr(teams, "PREPARED_MAX", 10)
    monkeypatch.setattr(teams, "SHARDS_MAX", 11)
    space, a, _ = two_teams()
    for number in range(9):
        b = Caller(space.trees[1], ("sasl", "b"), ("digest", f"{number}:x"))
        for part in (prepare(space.new_id(2)), reshard(b"/b/%d" % number, 2)):
            assert bool(b.send(part).error) == (number >= 5)
    a.do(prepare(space.new_id(2)), reshard(b"/a/near", 2))


@catches(knows_no_teams)
def test_a_report_of_a_turn_neither_misleads_nor_delays_another_team():
    """Its own team shares the cut."""
    _, a, b = two_teams()
    b.do(CUT, Part(OpCode.END_TURN, END.pack(1, 10, 11_000)))
    ask = Part(OpCode.TURN, ASK.pack(0, 0))
    own, other = [Turn(*TURN.unpack(each.do(ask).body)) for each in (b, a)]
    assert (own.shared, other.shared, other.pause_ms) == (1, 0, 0)


def test_a_grant_of_the_root_prepares_no_ephemeral():
    """Its number takes this name out of the system's paths; its finish would need the session."""
    space, a, _ = two_teams()
    space.trees[1].state.set_policy(Policy(2, True, {}, [Grant(b"/", "sasl", "a", ALL)], {}))
    assert a.send(prepare(space.new_id(2), wire.create(b"/zookeeper", b"", 3))).error
    assert not space.trees[1].state.group.ledger.prepared


def test_the_shares_of_cuts_are_in_snapshots_and_the_digest():
    """They decide which cuts and transactions a node refuses."""
    space, a, b = two_teams()
    tree, copy = space.trees[1], Tree()
    b.do(CUT)
    before = tree.digest()
    a.do(CUT)
    copy.restore(list(tree.snapshot()))
    assert copy.digest() == tree.digest() != before
    shares = copy.state.cut_shares
    assert [len(each.teams(1_000)) for each in (shares.resting, shares.waiting)] == [1, 1]
