"""Random lives of clusters: a node id has one data directory in an era, and its writes arrive.

Histories are drawn from seeds and many: what breaks a rule takes five certain steps in a row.
"""

import random
from collections.abc import Callable
from dataclasses import dataclass, field

import pytest

from quorate.cluster import node_ids
from quorate.cluster.node_ids import Claim, MemberRows, check_claim
from quorate.consensus.configuration import Configuration
from quorate.replication.incarnations import (
    before_era_after,
    era_of,
    first_incarnation,
)
from quorate.replication.origins import AppliedBatches

HISTORIES = 2000
STEPS = 60
IDS = 3


@dataclass(eq=False)
class Directory:
    """A data directory, and how many batches its present start has sent."""

    node: int
    incarnation: int
    sent: int = 0


@dataclass
class Log:
    """What is decided. Batches are recorded as every replica does."""

    applied: AppliedBatches = field(default_factory=AppliedBatches)
    newest: dict[int, int] = field(default_factory=dict)

    def batch(self, node: int, incarnation: int, number: int) -> bool:
        """Put a batch into the log; False when it is refused, and its clients wait in vain."""
        if not self.applied.is_next(node, incarnation, number):
            return False
        assert incarnation >= self.newest.get(node, 0), "an older start after a newer one"
        self.applied.record(node, incarnation, number)
        self.newest[node] = incarnation
        return True


class Lives:
    """One cluster after the other, each recovered from the one before."""

    def __init__(self, rng: random.Random) -> None:
        self.rng = rng
        self.log = Log()
        self.drawn = 0
        self._begin(0)

    def _begin(self, before: int) -> None:
        """Node 1 alone, in a directory whose first start is the one after ``before``."""
        founder = Directory(1, before + 1)
        self.era = era_of(founder.incarnation)
        self.directories = [founder]  # all that there are, members or not
        self.members = {1: founder}
        self.planned: dict[int, Directory] = {}
        self.owners = {1: founder}  # of this era: who was ever let in under an id
        self.closed: set[int] = set()
        self.rows = MemberRows(self.era, 0, self._configuration())
        self.write()  # the first leader writes down who belongs

    def _configuration(self) -> Configuration:
        """Those who were promoted, and those who still catch up."""
        voters, coming = tuple(sorted(self.members)), tuple(sorted({*self.members, *self.planned}))
        return Configuration(voters, next_voters=coming if self.planned else ())

    def _claim(self, node: int, directory: Directory | None = None) -> Claim:
        """What a leader says that has met the present members, and nobody from before."""
        met = self.members.get(node) or self.planned.get(node)
        return check_claim(
            self.log.applied.incarnation(node),
            self.era,
            directory.incarnation if directory else 0,
            is_known=None if met is None else met is directory,
            has_left=self.rows.has_left(node),
        )

    def ask(self) -> None:
        """An empty machine asks for permission, and makes its directory."""
        node = self.rng.randint(1, IDS)
        if self._claim(node) is Claim.GRANTED:
            self.drawn += 1
            first = first_incarnation(self.era, self.drawn.to_bytes(16))
            self.directories.append(Directory(node, first))

    def join(self) -> None:
        """A directory wants to be a member: for the first time, again, or after its removal."""
        directory = self.rng.choice(self.directories)
        node = directory.node
        if self._claim(node, directory) is not Claim.GRANTED:
            return
        assert node not in self.closed, "a removed member is back"
        assert self.owners.setdefault(node, directory) is directory, "an id with two directories"
        self.log.batch(node, directory.incarnation - 1, 1)
        if node not in self.members:
            self.planned[node] = directory
            self.rows.configured(self._configuration())

    def decide(self) -> None:
        """What was planned is done or given up."""
        if self.rng.random() < 0.5:
            self.members |= self.planned
        self.planned.clear()
        self.rows.configured(self._configuration())

    def remove(self) -> None:
        """A member leaves; the leader closes its id, or dies before that and nobody remembers."""
        if len(self.members) == 1 or self.planned:
            return
        node = self.rng.choice(list(self.members))
        del self.members[node]
        self.rows.configured(self._configuration())
        if self.rng.random() < 0.5:
            assert self.rows.missing(self.log.applied.incarnation)
            self.lead()
            self.closed.add(node)
        else:
            self.rows = MemberRows(self.era, 0, self._configuration())

    def lead(self) -> None:
        """A leader writes what the log lacks."""
        missing = self.rows.missing(self.log.applied.incarnation)
        for node, incarnation in self.rows.writable(missing, ()).items():
            assert self.log.batch(node, incarnation, 1)
        assert not self.rows.missing(self.log.applied.incarnation)

    def restart(self) -> None:
        """A node is started again."""
        directory = self.rng.choice(self.directories)
        directory.incarnation += 1
        directory.sent = 0
        if directory in self.members.values():
            self.rows.started(directory.node, directory.incarnation)

    def write(self) -> None:
        """A client of a member writes: its batch is applied, whatever happened under that id."""
        directory = self.rng.choice([*self.members.values(), *self.planned.values()])
        directory.sent += 1
        assert self.log.batch(directory.node, directory.incarnation, directory.sent), "it hangs"

    def recover(self) -> None:
        """A majority is gone: one directory becomes a new cluster, which goes on with the log."""
        if self.rng.random() < 0.2:
            source = self.rng.choice(list(self.members.values()))
            used = max(source.incarnation, self.log.applied.newest_incarnation())
            self._begin(before_era_after(used))


STORY: tuple[Callable[[Lives], None], ...] = (
    Lives.ask, Lives.ask, Lives.join, Lives.join, Lives.decide, Lives.remove, Lives.restart,
    Lives.write, Lives.write, Lives.lead, Lives.recover,
)  # fmt: skip


def live() -> None:
    for seed in range(HISTORIES):
        rng = random.Random(seed)
        lives, told = Lives(rng), []
        for _ in range(STEPS):
            step = rng.choice(STORY)
            told.append(step.__name__)
            try:
                step(lives)
            except AssertionError as error:
                raise AssertionError(f"seed {seed}: {error}: {' '.join(told)}") from None


@pytest.mark.long
def test_an_id_has_one_directory_in_an_era_and_its_writes_arrive() -> None:
    """Through adding, giving up, removing, restarts and recoveries."""
    live()


@pytest.mark.parametrize(
    ("name", "broken"),
    [
        ("are_of_one_directory", lambda _one, _other: True),
        ("is_free", lambda _row, _era: True),
    ],
)
def test_without_one_of_the_rules_it_does_not(
    name: str, broken: Callable[..., object], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Each of them is needed."""
    monkeypatch.setattr(node_ids, name, broken)
    with pytest.raises(AssertionError, match=r"two directories|is back|hangs"):
        live()
