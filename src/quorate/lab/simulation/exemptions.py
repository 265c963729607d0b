"""Everything that the simulator lets pass, and which of it a run has made use of.

An *exemption* is a case in which a check is skipped or loosened, a fault is not injected, or a part
of the system is not modelled. A campaign without a violation says nothing about these cases, so its
report counts them. docs/reference/guarantees.md names each one beside the exception that it stands
for.

Invariant: counting changes nothing in a run, its digest included.
"""

from collections.abc import Collection
from contextvars import ContextVar
from enum import Enum

_USED: ContextVar[set[Exemption]] = ContextVar("exemptions")


class Exemption(Enum):
    """The values say what passes."""

    EMPTY_FOUNDERS = "no disk is emptied if no other node could tell that the cluster exists"
    DROPPED_WRITE = (
        "a disk that loses its last confirmed write, or its header, is spared or retired"
    )
    TORN_WITHOUT_VOTER = (
        "an operator ends the wait of a torn node for a voter that is gone or under repair"
    )
    UNSEEN_REVERT = (
        "a reverted node that no peer tells so at its start hears only peers that have a record"
    )
    REVERTED_CLUSTER = "no volume is reverted if the others could not repair its node"
    EARLY_CLONE = "a clone of a running node reaches no peer that lacks a link from the original"
    DRIFTING_CLOCKS = "a duration on the log's time may be short by the drift of a clock"
    WRONG_DATES = "a job may run early or twice while the nodes' clocks are set wrong"
    UNFLUSHED_UPDATES = "a seal cannot know of a replica that has never reached the nodes"
    EXTENDED_DEADLINES = "a fault extends the time in which a lock must pass on"
    REPEATED_PAGES = "a leader that reads its log from disk may repeat a chunk with each probe"
    LOST_DELAY = "the delay of a hold that a restored cluster does not know is not kept"
    RESTORED_ENGINES = "only locks, jobs, caches and groups are restored; no engine is then checked"
    INSTANT_COMPUTING = "applying an entry takes no time"
    OPERATING_SYSTEM = "threads, signals, forks, TLS, real files, the cap and health are not run"

    @property
    def label(self) -> str:
        """The name in reports and in the manual."""
        return self.name.lower().replace("_", "-")

    def excuses(self, applies: object = True) -> bool:
        """Whether the exemption applies; if so, it counts for the current run."""
        if applies:
            _USED.get(set()).add(self)
        return bool(applies)


def count_in(used: set[Exemption]) -> None:
    """From now on, collect the exemptions that apply in ``used``."""
    used |= {Exemption.INSTANT_COMPUTING, Exemption.OPERATING_SYSTEM}
    _USED.set(used)


def labels(used: Collection[Exemption]) -> list[str]:
    """The names of these exemptions, in the order of their declaration."""
    return [each.label for each in Exemption if each in used]
