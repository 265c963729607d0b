"""What the jobs of one process decide together: which it hands over, and whose turn it is.

A process with 12 open jobs keeps 4 of those that 3 processes offer. It gives up any further one and
queues again, so the job travels along its queue until it reaches a process with room. Only the
job's lock matters for safety.

A death loses every run that is claimed. So jobs whose work would wait for one thread anyway, as
those of ``beat.py``, take turns: each claims when the work of the one before has ended.

Invariants:
    * a process that leads one job keeps it
    * a process hands a job to the same others only once in a row, so jobs come to rest even if
      the processes have different jobs open
    * each group has its own turn, so no job waits for one whose path is in another group
"""

from quorate.client.core.recipes.participant import Participant, Scheduler


class JobShare:
    """The jobs of one client in one process."""

    def __init__(self) -> None:
        self._handed_to: dict[object, frozenset[str]] = {}  # has every open job
        self._led: set[object] = set()
        self._line: dict[Participant, int] = {}  # with their ranks
        self._turns: dict[Scheduler, Participant] = {}  # a scheduler serves one group

    def note_open(self, job: object, *, is_open: bool) -> None:
        """Record that a job was opened or closed."""
        if is_open:
            self._handed_to[job] = frozenset()
        else:
            self._handed_to.pop(job, None)

    def note_lead(self, job: object, *, is_led: bool) -> None:
        """Record whether this process leads a job."""
        (self._led.add if is_led else self._led.discard)(job)

    @property
    def has_spare(self) -> bool:
        """Whether the process leads more than one job, and so must know who else offers them."""
        return len(self._led) > 1

    def hands_over(self, job: object, others: frozenset[str]) -> bool:
        """Whether to give up a job that these other processes offer too; if so, remember that."""
        share = -(-len(self._handed_to) // (1 + len(others)))
        if not others or len(self._led) <= share:
            return False
        is_new, self._handed_to[job] = self._handed_to.get(job) != others, others
        return is_new

    def has_turn(self, job: Participant, rank: int) -> bool:
        """Put a job in line unless it is; return whether it may claim. The lowest rank is next."""
        self._line.setdefault(job, rank)
        return job in self._turns.values() or self._turns.setdefault(job.scheduler, job) is job

    def end_turn(self, job: Participant) -> None:
        """Take a job out of the line if it is in it, and pass its turn on if it has that."""
        self._line.pop(job, None)
        for group in [group for group, each in self._turns.items() if each is job]:
            del self._turns[group]
            if waiting := [each for each in self._line if each.scheduler is group]:
                self._turns[group] = min(waiting, key=self._line.__getitem__)
                group.wake(self._turns[group])
