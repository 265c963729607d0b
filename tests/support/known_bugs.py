"""Helpers for regression scenarios: words for Raft situations, and rules that can be removed.

A scenario is a test function without arguments. A mutant takes one rule away; registered with
``breaks(scenario)`` it must make that scenario fail, which shows that the scenario can.
"""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from quorate.consensus.engine import Received
from quorate.consensus.entry import Entry, EntryKind
from quorate.consensus.membership import Configuration
from quorate.consensus.raft.messages import Append
from quorate.errors import StorageError
from support.raft_cluster import RaftCluster
from support.raft_story import replay

Patch = Callable[[pytest.MonkeyPatch], None]
Scenario = Callable[[], None]

STORIES = Path(__file__).parents[1] / "consensus" / "traces" / "raft"
CAUGHT = (AssertionError, StorageError, pytest.fail.Exception)
"""How a scenario fails: it claims, an invariant or a rule of the product breaks, or all stands."""


class Mutants:
    """The mutants of one test module."""

    def __init__(self) -> None:
        self.params: list[Any] = []

    def breaks(self, *scenarios: Scenario) -> Callable[[Patch], Patch]:
        """Register a mutant with the scenarios that must notice it."""

        def register(patch: Patch) -> Patch:
            for scenario in scenarios:
                name = f"{patch.__name__}-{scenario.__name__.removeprefix('test_')}"
                self.params.append(pytest.param(patch, scenario, id=name))
            return patch

        return register


def must_notice(patch: Patch, scenario: Scenario) -> None:
    """Run the scenario with the rule removed; it has to fail."""
    with pytest.MonkeyPatch.context() as context:
        patch(context)
        with pytest.raises(CAUGHT):
            scenario()


def goes_as_written(story: str) -> None:
    """The text story under ``tests/consensus/traces/raft`` gives what its file says."""
    text = (STORIES / f"{story}.txt").read_text()
    assert replay(text) == text


def batch(index: int, term: int) -> Entry:
    """An entry whose payload tells where it was written."""
    return Entry(index, term, EntryKind.BATCH, b"%d.%d" % (term, index))


def batches(first: int, last: int, term: int) -> list[Entry]:
    """Entries ``first .. last`` of one term."""
    return [batch(index, term) for index in range(first, last + 1)]


def sent(cluster: RaftCluster, sender: int, kind: type = object) -> list[Any]:
    """Messages of one node that wait on the network."""
    letters = [letter for letter in cluster.network if letter.sender == sender]
    return [letter.message for letter in letters if isinstance(letter.message, kind)]


def persist_all(cluster: RaftCluster, *nodes: int) -> None:
    """Confirm whatever these nodes have handed to their disks."""
    for node in nodes:
        while cluster.nodes[node].is_up and cluster.persist(node):
            pass


def settle_with_disks(cluster: RaftCluster, *nodes: int) -> None:
    """Deliver and store until nothing moves; the disks of other nodes stand still."""
    for _ in range(100):
        cluster.settle()
        persist_all(cluster, *nodes)
        if not cluster.network:
            return
    raise AssertionError("the cluster does not come to rest:\n" + cluster.describe())


def configuration_entry(index: int, term: int, configuration: Configuration) -> Entry:
    """An entry that changes the members."""
    return Entry(index, term, EntryKind.CONFIGURATION, configuration.encode())


def offer(cluster: RaftCluster, term: int, previous: int, *entries: Entry, commit: int = 0) -> None:
    """An Append for n2, from n1 in term 1 and from n3 in term 2."""
    previous_term = cluster.nodes[2].state.log.epoch_at(previous) or 0
    append = Append(term, previous, previous_term, commit, list(entries))
    cluster.step(2, Received(1 if term == 1 else 3, append))
