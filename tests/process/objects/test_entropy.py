"""``quorate.random()`` in the process of a runner; the simulator's runners keep their seeds."""

from pathlib import Path

import pytest

from quorate.objects import context
from quorate.objects.metering.meter import Meter
from quorate.objects.running import within
from quorate.objects.wire import NO_CALL
from released.stored_objects import shell
from support.harness import SteadyCluster
from support.mutants import catches, rewritten

pytestmark = pytest.mark.process

DICE = """
import quorate
from quorate.objects import context

class Dice:
    @quorate.query
    def look(self) -> list[int]:
        guess = context.Random(context.HERE.call[:24])  # quorate: allow
        return [quorate.random().randrange(2**60), guess.randrange(2**60)]

    @quorate.command
    def roll(self) -> list[int]:
        return self.look()
"""


def test_the_numbers_of_a_call_do_not_follow_from_its_times_and_its_seed(tmp_path: Path) -> None:
    """Whoever knows the log could compute those."""
    (tmp_path / "dice.py").write_text(DICE)
    with SteadyCluster(tmp_path, 1, ["--objects", f"{tmp_path}/dice.py:Dice"]) as cluster:
        cluster.start()
        answers = shell(cluster.servers, "call /dice Dice.roll\ncall /dice look\n" * 2)
    assert len({answer["result"][0] for answer in answers}) == 4
    assert all(drawn != guessed for drawn, guessed in (answer["result"] for answer in answers))


@catches(rewritten(context.random, "if is_fresh", "if False"))
def test_a_runner_draws_anew_for_an_equal_call(monkeypatch: pytest.MonkeyPatch) -> None:
    """The log has the result, so no node needs the seed."""
    monkeypatch.setattr(context.HERE, "is_in_runner", True)
    draws = [within(NO_CALL, Meter(1_000), lambda: context.random().random()) for _ in range(2)]
    assert draws[0] != draws[1]
