"""Mutants of what a node does before it serves: founding, ``--id auto`` and backfill."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from quorate.cluster import auto_id, backfill, founding
from quorate.cluster.founding_paxos import Founding
from quorate.cluster.seats import Choice, Step
from quorate.cluster.steps import Message, at_once, sleep
from quorate.lab.mutants.mutant import Group, Patches
from quorate.lab.simulation.model import start_up

GROUP = Group("start-up", faults=("identity",))


@GROUP.mutant("documentation: a missing volume")
def founds_alone_without_listening(patches: Patches) -> None:
    """A sole founder first listens for members of a cluster that expect it at its address."""
    patches.put(founding, "LISTEN_SECONDS", 0.0)


@GROUP.mutant("dissertation §3.8")
def takes_any_directory_for_the_founders(patches: Patches) -> None:
    """A founder accepts an existing cluster only if that was founded with its directory."""

    def learn(self: Founding, answers: Mapping[int, Message]) -> None:
        own = {"yours": self.probe()["directory_id"]}
        original(self, {node: answer | own for node, answer in answers.items()})

    original = patches.put(Founding, "learn", learn)


@GROUP.mutant("documentation: the wrong volume")
def serves_alone_without_asking(patches: Patches) -> None:
    """The only voter of a cluster first checks that the nodes in its settings belong to it."""
    patches.put(start_up, "check_peer_cluster", lambda *_: at_once(None))


@GROUP.mutant("documentation: --id auto")
def founds_instead_of_joining(patches: Patches) -> None:
    """With --id auto, an empty directory at a founder's address joins the cluster that exists."""
    patches.put(auto_id, "choose_step", lambda **_: Choice(Step.FOUND))


@GROUP.mutant("documentation: --id auto")
def believes_any_absence(patches: Patches) -> None:
    """A node that is missing from the leader's configuration was removed only if it was added."""
    patches.put(auto_id, "shows_removal", lambda answer, _member_at: "absent_at" in answer)


@GROUP.mutant("protocol-aware recovery, FAST '18", faults=("repair",))
def never_gives_up_a_backfill(patches: Patches) -> None:
    """A node starts with its damaged log if no peer has the missing entries."""

    def poll_peers(*arguments: Any) -> Any:
        while isinstance(found := (yield from original(*arguments)), str):
            yield from sleep(1.0)
        return found

    original = patches.put(backfill, "poll_peers", poll_peers)
