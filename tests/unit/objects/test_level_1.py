"""The leader's trial of the conversion from feature level 1 to level 2."""

from dataclasses import dataclass

from quorate.migration.level1.instance import Level1Instance
from quorate.objects import codec, command
from quorate.objects.active import ActiveClass
from quorate.objects.classes import register
from quorate.objects.wire import RESULT, pack_call


@dataclass
class Shelf:
    count: int = 0
    limit: int = 7

    @command
    def add(self) -> None:
        self.count += 1


def test_a_trial_leaves_an_object_that_was_set_in_part_as_it_is():
    """Followers try nothing, and their bytes must stay equal to the leader's."""
    active = ActiveClass(b"Shelf")
    active.kind, active.since = register(Shelf), pack_call(b"", 0, 0, 0)
    data = codec.encode({"count": 1})
    leader, follower = (Level1Instance.of_data(active, b"/s", data, active.since) for _ in "ab")
    assert vars(leader.converted(active).live_object()) == {"count": 1, "limit": 7}
    for each in (leader, follower):
        assert each.command(pack_call(b"add " + codec.encode({}), 0, 0, 0))[:1] == RESULT
    assert leader.record() == follower.record()
