"""The participants that exclude nobody: a member of a group, and a party at a barrier.

Neither needs the lease.

Invariant: a barrier lets parties pass in groups of exactly its size. One transaction raises the
version of their znodes from 0, so each party belongs to one group, and the path can be reused.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from itertools import takewhile

from quorate.client.core import requests
from quorate.client.core.participant import Participant, Stage, Steps, ask
from quorate.client.errors import BadVersion, ExpiredMeanwhile, NoNode
from quorate.client.values import OPEN_ACL, AclEntry
from quorate.protocol import recipe_layout as layout


class MemberCore(Participant):
    """Keeps a znode in a group, and creates another whenever it is gone."""

    def _take_part(self) -> Steps[None]:
        self._set_stage(Stage.HOLDING)
        yield from self._while_it_exists()


class PartyCore(Participant):
    """Waits at a barrier; ``was_granted`` says that it has passed."""

    def __init__(
        self, parent: str, parties: int, *, root: str = "", acl: Sequence[AclEntry] = OPEN_ACL
    ) -> None:
        super().__init__(parent, layout.label_of(layout.PARTY, parties), root=root, acl=acl)
        self._parties = parties

    def _take_part(self) -> Steps[None]:
        while self._is_present:
            (stat,) = yield from self._stats([self._name], watch=[self._name])
            if stat is None:
                break
            if stat.version:
                self.was_granted = True
                self._set_stage(Stage.LEAVING)
            elif not (yield from self._open_if_complete()):
                yield None
        if self.stage is Stage.WAITING:
            # Starting over could wait for ever for parties that have passed.
            reason = "its session or znode is gone; the others may have passed"
            self.error = ExpiredMeanwhile(f"barrier {self.parent}: {reason}")
            self._set_stage(Stage.LEAVING)

    def _open_if_complete(self) -> Steps[bool]:
        """Try to let the oldest parties pass; return False if too few are waiting."""
        places = layout.queue((yield from self._list()), layout.PARTY)
        ahead = list(takewhile(lambda place: place.name != self._name, places))
        yield from self._alike(ahead, "parties", self._parties)
        names = [place.name for place in places if place.count_max == self._parties]
        if len(names) < self._parties:
            return False
        stats = yield from self._stats(names)
        waiting = [
            requests.set_data(*self._at(name), b"", 0)
            for name, stat in zip(names, stats, strict=True)
            if stat is not None and stat.is_ephemeral and not stat.version
        ]
        if len(waiting) < self._parties:
            return False
        with suppress(NoNode, BadVersion):  # a party has left, or was faster
            yield from ask(requests.Multi(waiting[: self._parties]))
        return True
