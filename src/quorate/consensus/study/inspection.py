"""The messages that Multi-Paxos and ZAB share, for tools that show a run.

Nothing in an engine depends on this module. Raft's messages are described in
``raft/inspection.py``.
"""

from typing import Final

from quorate.consensus.inspection import Purpose
from quorate.consensus.raft.inspection import Kind
from quorate.consensus.study import messages

STUDY_KINDS: Final[dict[type, Kind]] = {
    messages.Canvass: Kind(
        "Canvass", Purpose.PRE_VOTE_REQUEST, "Canvass; the log ends with entry {0}", "last_index"
    ),
    messages.Abstain: Kind("Abstain", Purpose.ELECTION, "No promise: the disk is under repair"),
    messages.Fetch: Kind("Fetch", Purpose.ELECTION, "Fetch entries {0} to {1}", "first last"),
    messages.Fetched: Kind(
        "Fetched", Purpose.REPAIR, "Fetched: {1} after entry {0}", "prev_index entries"
    ),
}
