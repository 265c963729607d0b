"""Follows transactions across groups, for the run page.

The log says who has asked for a step. The tree of the first node that applies it says what came of
it. Transactions are named tx1, tx2 ... in the order in which they reach a log.

Invariant: each step of a transaction is written at most once for each group.
"""

from collections import defaultdict, deque
from typing import NamedTuple

from quorate.protocol.groups import TransactionId, read_id
from quorate.protocol.jute import Reader
from quorate.protocol.zookeeper import OpCode
from quorate.runpage.labels import WITH_ID, requests_in
from quorate.runpage.writer import RunWriter
from quorate.service.batch import Frames, read_runs
from quorate.tree.groups.ledger import Ledger
from quorate.tree.tree import Tree


class _Asked(NamedTuple):
    entry: int
    opcode: int
    txn: TransactionId
    who: str
    is_commit: bool  # of a finish


class Transactions:
    """Writes the steps of transactions to ``writer``.

    Attributes:
        senders: the name of the process behind each connection; the caller adds them.
    """

    def __init__(self, writer: RunWriter) -> None:
        self.senders: dict[int, str] = {}
        self._writer = writer
        self._names: dict[TransactionId, str] = {}
        self._asked: dict[int, deque[_Asked]] = defaultdict(deque)  # by group
        self._written: dict[tuple[TransactionId, int], list[str]] = defaultdict(list)

    def name(self, txn: TransactionId) -> str:
        """What the page calls a transaction."""
        return self._names.setdefault(txn, f"tx{len(self._names) + 1}")

    def committed(self, group: int, index: int, payload: bytes) -> None:
        """A batch of this entry is about to be applied for the first time."""
        for run in read_runs(payload):
            if isinstance(run, Frames):
                who = self.senders.get(run.connection, "a client")
                self._asked[group] += [
                    _Asked(index, code, read_id(Reader(body)), who, body[-1] == 1)
                    for code, body in requests_in(run.frames)
                    if code in WITH_ID
                ]

    def applied(self, group: int, index: int, tree: Tree) -> None:
        """A node's tree has all entries up to this one."""
        waiting = self._asked[group]
        while waiting and waiting[0].entry <= index and tree.state.group is not None:
            asked, ledger = waiting.popleft(), tree.state.group.ledger
            txn, written = asked.txn, self._written[asked.txn, group]
            step = _step_of(asked, written, ledger, is_over=txn.session not in tree.sessions)
            if step and step not in written:
                written.append(step)
                held = ledger.prepared[txn] if step == "prepared" else None
                locks = (held.exclusive, held.shared) if held else ()
                paths = [[path.decode(errors="replace") for path in each] for each in locks]
                self._writer.transaction(self.name(txn), txn.home, group, step, asked.who, *paths)


def _step_of(asked: _Asked, written: list[str], ledger: Ledger, *, is_over: bool) -> str:
    """What a request has done; nothing if it repeats one. ``is_over``: its commit session is."""
    txn = asked.txn
    match asked.opcode:
        case OpCode.PREPARE if txn in ledger.prepared:
            return "prepared"
        case OpCode.DECIDE if txn in ledger.committed:
            return "committed"
        case OpCode.PREPARE | OpCode.DECIDE if not {"prepared", "committed"} & {*written}:
            return "refused"
        case OpCode.OUTCOME if txn in ledger.committed:
            return "confirmed"
        case OpCode.OUTCOME if is_over or ledger.is_aborted(txn):
            return "aborted"
        case OpCode.FINISH if written[-1:] == ["prepared"] and txn not in ledger.prepared:
            return "applied" if asked.is_commit else "discarded"
    return ""
