"""What a state machine is told about the batch that it applies.

It is apart from ``state_machine.py`` so that it can be compiled: every batch fills it in.
Programs import it from there.
"""

from dataclasses import dataclass


@dataclass(slots=True)
class ApplyContext:
    """Metadata of the batch being applied. Reused between batches: do not keep it.

    Attributes:
        index: log index of the entry that carries the batch.
        time_ms: monotonic log time when the leader proposed the entry. Use it for durations:
            wall-clock changes do not affect it.
        date_ms: Unix time in ms at that moment, as agreed by the members' clocks. For display:
            a correction may move it backwards.
        node: the node whose clients sent the batch.
        incarnation: which start of that node.
        number: number of the batch within that incarnation, from 1.
        local: the batch was submitted by this process, so a local client awaits the result.
            The only field that differs between replicas; it must not change the state.
        epoch: of the leadership that put the batch into the log.
        level: the feature level. What applying means may depend on it, never on a release.
    """

    index: int = 0
    time_ms: int = 0
    node: int = 0
    incarnation: int = 0
    number: int = 0
    local: bool = False
    epoch: int = 0
    date_ms: int = 0
    level: int = 0
