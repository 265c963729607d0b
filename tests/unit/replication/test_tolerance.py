"""The verdict on tolerated failures, rule by rule."""

import pytest

from quorate.replication.tolerance import CONDITIONS, Facts, Verdict, Voter, decide


def verdict(size, *cuts, unsound=None, witnesses=(), groups=None, reason=""):
    """Node 1 leads; the first node of each cut reports it."""
    nodes = tuple(range(1, size + 1))
    voters = [
        Voter(
            node,
            (unsound or {}).get(node, ""),
            tuple((other, reason) for one, other in cuts if one == node),
            node in witnesses,
        )
        for node in nodes
    ]
    return decide(Facts(1, groups or (nodes,), tuple(voters)))


def kinds(found):
    return [(weakness.kind, weakness.nodes) for weakness in found.weaknesses]


@pytest.mark.parametrize("size", [1, 2, 3, 4, 5, 7, 255])
def test_with_all_well_a_minority_may_fail(size):
    """And there is no weakness."""
    assert verdict(size) == Verdict((size - 1) // 2)


@pytest.mark.parametrize("condition", CONDITIONS)
def test_an_unsound_voter_has_failed_already(condition):
    """Whatever is wrong with it, and the weakness names it."""
    found = verdict(5, unsound={4: condition})
    assert (found.tolerates, kinds(found)) == (1, [(condition, (4,))])


def test_followers_without_a_link_cannot_replace_their_leader():
    """One end's word is enough, and its reason is passed on."""
    found = verdict(3, (3, 2), reason="unknown CA")
    assert (found.tolerates, kinds(found)) == (0, [("link", (2, 3))])
    assert found.weaknesses[0].message == "nodes 2 and 3 have no link; node 3 says: unknown CA"


def test_one_voter_that_reaches_a_quorum_is_not_enough():
    """Of 3, 4 and 5, node 3 reaches both; but 4 may have the longest log, and reaches only 3."""
    assert verdict(5, (4, 5)).tolerates == 1
    assert verdict(5, (2, 3), (4, 5)).tolerates == 0


def test_a_leader_that_reaches_everyone_commits_without_other_links():
    """No failure is tolerated, but the present is safe."""
    star = [(one, other) for one in range(2, 6) for other in range(2, one)]
    assert verdict(5, *star).tolerates == 0
    assert ("quorum", ()) not in kinds(verdict(5, *star))


def test_a_voter_that_full_disks_would_elect_promises_nothing():
    """Six sound voters of seven, but node 6 reaches a quorum only with the full node 7."""
    cuts = [(6, 1), (6, 2)]
    assert verdict(7, *cuts, unsound={7: "disk_full"}).tolerates == 0
    assert verdict(7, *cuts, (6, 7), unsound={7: "disk_full"}).tolerates == 1
    assert verdict(7, *cuts, unsound={7: "disk_full"}, witnesses=(6,)).tolerates == 1


def test_a_voter_that_only_the_leader_misses_counts_as_one_failure():
    """Its disk is unknown; if it is full, the node transfers leadership once it is elected."""
    found = verdict(5, (1, 5), unsound={5: "absent"}, reason="refused")
    assert (found.tolerates, kinds(found)) == (1, [("absent", (5,))])
    assert found.weaknesses[0].message.endswith("; node 1 says: refused")


def test_a_change_needs_both_majorities():
    """The smaller group decides, and is the reason if there is no other."""
    found = verdict(5, groups=((1, 2, 3, 4, 5), (1, 2, 3)))
    assert (found.tolerates, kinds(found)) == (1, [("change", ())])
    assert verdict(5, groups=((1, 2, 3), (3, 4, 5)), unsound={5: "lagging"}).tolerates == 0


def test_too_few_sound_voters_are_a_weakness_of_their_own():
    """The number stays at 0."""
    found = verdict(3, unsound={2: "disk_full", 3: "disk_stalled"})
    assert (found.tolerates, kinds(found)[-1]) == (0, ("quorum", ()))


def test_a_huge_cluster_is_not_searched():
    """Dead nodes are counted; with a missing link between living ones nothing is promised."""
    dead = [(node, 41) for node in range(1, 41)]
    assert verdict(41, *dead, unsound={41: "absent"}).tolerates == 19
    assert verdict(41, (2, 3)).tolerates == 0
