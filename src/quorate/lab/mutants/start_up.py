"""Mutants of what a node does before it serves: founding, ``--id auto`` and backfill."""

from collections.abc import Mapping
from typing import Any

from quorate.cluster import auto_id, backfill, founding
from quorate.cluster.founding_paxos import Founding
from quorate.cluster.seats import Choice, Step
from quorate.cluster.steps import Message, at_once, sleep
from quorate.lab.mutants.mutant import Group
from quorate.lab.simulation.model import start_up

GROUP = Group("start-up", faults=("identity",))


@GROUP.mutant(founding, "LISTEN_SECONDS", "documentation: a missing volume")
def founds_alone_without_listening() -> float:
    """A founder first listens for members of a cluster that expect it at its address."""
    return 0.0


@GROUP.mutant(Founding, "learn", "dissertation §3.8")
def takes_any_directory_for_the_founders(
    original: Any, self: Founding, answers: Mapping[int, Message]
) -> None:
    """A founder accepts an existing cluster only if that was founded with its directory."""
    own = {"yours": self.probe()["directory_id"]}
    original(self, {node: answer | own for node, answer in answers.items()})


@GROUP.mutant(start_up, "check_peer_cluster", "documentation: the wrong volume")
def serves_alone_without_asking(*_: Any) -> Any:
    """The only voter of a cluster first checks that the nodes in its settings belong to it."""
    return at_once(None)


@GROUP.mutant(auto_id, "choose_step", "documentation: --id auto")
def founds_instead_of_joining(**_: Any) -> Choice:
    """With --id auto, an empty directory at a founder's address joins the cluster that exists."""
    return Choice(Step.FOUND)


@GROUP.mutant(auto_id, "shows_removal", "documentation: --id auto")
def believes_any_absence(answer: Message, _member_at: int | None) -> bool:
    """A node that is missing from the leader's configuration was removed only if it was added."""
    return "absent_at" in answer


@GROUP.mutant(backfill, "poll_peers", "protocol-aware recovery, FAST '18", faults=("repair",))
def never_gives_up_a_backfill(original: Any, *arguments: Any) -> Any:
    """A node starts with its damaged log if no peer has the missing entries."""
    while isinstance(found := (yield from original(*arguments)), str):
        yield from sleep(1.0)
    return found
