"""The smallest cap on data among the members, which every node enforces.

Every member holds all data, so a client of a node with much memory could otherwise fill a node with
little. Members report their caps to the leader, which tells them the smallest (``timekeeper.py``).

This is soft state. A cap outlasts its member's absence and a change of leader, because the member
must be able to return. Releases without a cap report none.
"""

from quorate.consensus.configuration import Configuration


class MemberCaps:
    """The caps that one node knows; 0 means none.

    Args:
        node_id: this node.

    Attributes:
        own_bytes: its cap.
    """

    def __init__(self, node_id: int) -> None:
        self.own_bytes = 0
        self._node_id = node_id
        self._others: dict[int, int] = {}

    def reported(self, node: int, cap_bytes: int) -> bool:
        """Note a member's cap; return whether it is news."""
        before = self._others.get(node, 0)
        if cap_bytes > 0 and node != self._node_id:
            self._others[node] = cap_bytes
        else:
            self._others.pop(node, 0)
        return self._others.get(node, 0) != before

    def announced(self, node: int, cap_bytes: int) -> None:
        """Note the smallest cap according to the leader."""
        self._others.clear()
        self.reported(node, cap_bytes)

    def smallest(self, configuration: Configuration) -> tuple[int, int]:
        """The smallest cap of a member that holds data, and that member; zeros if none has one."""
        caps = [(self.own_bytes, self._node_id)] if self.own_bytes else []
        caps += [(cap_bytes, node) for node, cap_bytes in self._others.items()]
        counted = [each for each in caps if configuration.role(each[1]) not in ("none", "witness")]
        return min(counted, default=(0, 0))
