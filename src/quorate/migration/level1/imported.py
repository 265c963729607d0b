"""Builds an object from its state in a backup of feature level 1 (``objects/imported.py``)."""

from typing import TYPE_CHECKING, Any

from quorate.migration.level1.instance import Level1Instance
from quorate.objects.context import HERE
from quorate.objects.declare import FIRST_BEHAVIOUR
from quorate.objects.instance import Instance
from quorate.objects.metering import STEPS_MAX
from quorate.objects.running import Unusable
from quorate.objects.wire import RESULT, STATE_BYTES_MAX

if TYPE_CHECKING:
    from quorate.objects.active import ActiveClass
    from quorate.objects.imported import Saved


def replayed(active: ActiveClass, path: bytes, saved: Saved, call: bytes) -> Instance:
    """Repeat the commands since the object's last save; raises ``Unusable``."""
    was_in_runner, HERE.is_in_runner = HERE.is_in_runner, False  # each call has its seed
    try:
        return _replayed(active, path, saved, call)
    finally:
        HERE.is_in_runner = was_in_runner


def _replayed(active: ActiveClass, path: bytes, saved: Saved, call: bytes) -> Instance:
    if saved.version != active.code().version:
        raise Unusable(f"version {saved.version} of the class has saved it at feature level 1")
    is_first = active.is_in_runner and active.behaviour == FIRST_BEHAVIOUR
    it: Any = (Level1Instance if is_first else Instance).of_data(active, path, saved.base, call)
    steps = 0
    for each in saved.calls:
        if steps > STEPS_MAX or it.command(each, STATE_BYTES_MAX, steps)[:1] != RESULT:
            raise Unusable(
                "the commands since its last save cannot be repeated; restore the backup into a "
                "spare cluster, and import from a backup of that"
            )
        steps += 0 if active.is_in_runner else it.steps
    new: Instance = it.converted(active)
    new.creation_steps += steps
    return new
