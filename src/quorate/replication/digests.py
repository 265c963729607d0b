"""Divergence detection: replicas compare a digest of their state at the same log index.

Every ``interval`` entries each replica broadcasts its digest. A replica that disagrees with a
majority of voters must stop, because its state has diverged (a bug, bad memory, a bad disk). Paxos
Made Live §6.2 calls this the checksum request.

Invariants:
    * only reports about the same index are compared
    * at most ``INDEXES_MAX`` indexes are remembered
"""

import struct
from collections.abc import Callable

from quorate.consensus.configuration import Configuration
from quorate.errors import RemoteProtocolError

INDEXES_MAX = 16

_REPORT = struct.Struct(">QQ")


class DigestAgreement:
    """Own and reported digests of recent indexes.

    Args:
        node_id: this node.
        interval: number of entries between comparisons; 0 disables them.
        may_compare: whether the digest is cheap to compute now; if not, the comparison is skipped.
    """

    def __init__(
        self,
        node_id: int,
        interval: int = 0,
        may_compare: Callable[[], bool] = lambda: True,
    ) -> None:
        self._interval = interval
        self._may_compare = may_compare
        self._node_id = node_id
        self._reports: dict[int, dict[int, int]] = {}  # index -> node -> digest
        self.agreed_index = 0

    def is_due(self, index: int) -> bool:
        """Whether our digest at this index, which was just applied, is to be reported."""
        return bool(self._interval) and index % self._interval == 0 and self._may_compare()

    def report(self, index: int, digest: int) -> bytes:
        """Record our own digest; return the message for the others."""
        self._note(self._node_id, index, digest)
        return _REPORT.pack(index, digest)

    def receive(self, sender: int, data: bytes) -> None:
        """Record another node's digest.

        Raises:
            RemoteProtocolError: these bytes are not a report.
        """
        if len(data) != _REPORT.size:
            raise RemoteProtocolError("a digest report has a wrong length")
        index, digest = _REPORT.unpack(data)
        self._note(sender, index, digest)

    def verdict(self, configuration: Configuration) -> str | None:
        """Say why this node must stop, or None while it agrees with the majority."""
        voters = [v for v in configuration.voters if v not in configuration.witnesses]
        for index in sorted(self._reports):
            reports = self._reports[index]
            mine = reports.get(self._node_id)
            if mine is None:
                continue
            votes = [reports[v] for v in voters if v in reports]
            needed = len(voters) // 2 + 1
            if votes.count(mine) >= needed:
                self.agreed_index = max(self.agreed_index, index)
                continue
            others = {digest for digest in votes if votes.count(digest) >= needed}
            if others or (len(votes) == len(voters) and len(votes) > 1):
                seen = ", ".join(f"node {n}: {reports[n]:016x}" for n in sorted(reports))
                return (
                    f"state digest at index {index} disagrees ({seen}); this node "
                    f"{'is the odd one out' if others else 'cannot tell who is right'} and stops. "
                    "Rebuild it from the others, and report a bug"
                )
        return None

    def _note(self, node: int, index: int, digest: int) -> None:
        self._reports.setdefault(index, {})[node] = digest
        while len(self._reports) > INDEXES_MAX:
            del self._reports[min(self._reports)]
