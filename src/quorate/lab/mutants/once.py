"""Mutants of exactly-once commands: what a session's answers must survive, and for how long.

Their runs have clients that send commands again after every broken connection.
"""

from typing import Any

from quorate.lab.mutants.mutant import Group
from quorate.tree.sessions import once
from quorate.tree.sessions.results import Results
from quorate.tree.sessions.sessions import Session
from quorate.tree.state import State
from quorate.tree.store.snapshot import Capture

GROUP = Group("exactly once", workload="tree", once=True)


def forget_answer(find: Any, state: State, session: Session, serial: int, *rest: int) -> None:
    """Drop the stored answer that ``find`` returns for a command."""
    answer = find(state, session, serial, *rest)
    results = session.results
    if answer is not None and results is not None:
        later = {key: kept for key, kept in results.by_serial.items() if key != serial}
        session.results = Results()
        session.results.settle(results.first_unanswered)
        for key, kept in later.items():
            session.results.keep(key, kept)


@GROUP.mutant(once, "find_answer", "dissertation §6.3")
def does_commands_again(original: Any, *arguments: Any) -> None:
    """A command that has an answer is not done a second time."""
    forget_answer(original, *arguments)


@GROUP.mutant(
    Capture, "__init__", "dissertation §6.3: a snapshot must also hold the client sessions"
)
def forgets_answers_at_a_snapshot(original: Any, self: Capture, *arguments: Any) -> None:
    """A snapshot carries the answers of all sessions."""
    original(self, *arguments)
    self._with_results.clear()
    self._results._keys.clear()


@GROUP.mutant(once, "find_answer", "RIFL: the first answer")
def answers_with_a_later_result(
    original: Any, state: State, session: Session, serial: int, first_unanswered: int, checksum: int
) -> bytes | None:
    """A retry is answered with its own first answer, not with the session's latest."""
    answer: bytes | None = original(state, session, serial, first_unanswered, checksum)
    if answer is None or session.results is None:
        return answer
    return next(reversed(session.results.by_serial.values())).answer


@GROUP.mutant(Results, "settle", "RIFL: what is not acknowledged is kept")
def drops_answers_above_the_watermark(original: Any, self: Results, first_unanswered: int) -> None:
    """Only replies that the client has acknowledged are dropped."""
    original(self, first_unanswered)
    kept, self.by_serial = dict(self.by_serial), {}
    self.size_bytes = self.total = 0
    for serial, result in list(kept.items())[2:]:
        self.keep(serial, result)
