"""Removes one unused path of a recipe; ``client/core/made_paths.py`` decides when.

Invariant: a path is removed only if it is the very znode that this client made, has no children,
and its data was never set. Its ACL is checked one round trip earlier: no request can make a delete
depend on it.
"""

from quorate.client.core import requests
from quorate.client.core.made_paths import MadePath
from quorate.client.core.recipes.participant import TRANSIENT, Participant, Stage, Steps, ask
from quorate.client.errors import NotEmpty
from quorate.client.values import State
from quorate.errors import QuorateError
from quorate.protocol.recipe_layout import SWEEPER


class Sweeper(Participant):
    """One attempt to remove a path.

    A version does not tell a znode from a later one at the same path. So the sweeper creates a
    child, sees that the parent is the one that was made, and deletes both in one transaction.
    """

    def __init__(self, made: MadePath) -> None:
        super().__init__(made.path, SWEEPER, root=made.root, acl=made.acl)
        self._made = made

    @property
    def is_at_work(self) -> bool:
        """Whether a closing client should wait: the removal is under way, and it is connected."""
        return self.stage is Stage.WAITING and self.core.state is State.CONNECTED

    def wind_down(self, error: QuorateError) -> None:
        """Keep running although the client is closing, since nobody else would remove the path."""

    def run(self) -> Steps[None]:
        """Try to remove the path; if it is in use or the error is transient, schedule a retry."""
        try:
            yield from self._take_part()
        except (NotEmpty, *TRANSIENT):
            self.scheduler.made_paths.retry(self._made)
        except QuorateError:
            pass  # the path is gone, has data, or is protected by an ACL
        self._set_stage(Stage.LEAVING)
        yield from self._clean_up()
        self._set_stage(Stage.OUT)

    def _take_part(self) -> Steps[None]:
        if not (yield from self._is_untouched(children=0)):
            return
        yield from self._create()
        if (yield from self._is_untouched(children=1)):
            child = requests.delete(*self._at(self._name), None)
            yield from ask(requests.Multi([child, requests.delete(*self._at(), 0)]))
            self._prefix = self._name = ""

    def _is_untouched(self, children: int) -> Steps[bool]:
        stat = yield from ask(requests.exists(*self._at()))
        if stat.czxid != self._made.czxid or stat.mzxid != stat.czxid or stat.aversion:
            return False
        if stat.num_children > children:
            raise NotEmpty(f"{self.parent} is in use")
        return True

    def _create_parents(self) -> Steps[None]:
        raise QuorateError(f"{self.parent} is gone")
