"""The effects of users' code that the tree has at hand while it applies one outcome.

A runner tries calls on the leader's state before they are applied, and other writes may come
between. So an effect counts only for the request with its key, on the very state that the runner
had. A request without one waits for the next outcome.

Invariants:
    * what counts follows from the log alone, so it is the same on all nodes
    * the effects on an object are taken in order, and none that changes it is left out
"""

from typing import Any, Final

from quorate.objects.wire import pack_call
from quorate.objects.work import Effect, Moment, Transcript

_SEEDS: Final = 1 << 64


class Place:
    """How far the tree is in the transcript of one object.

    Attributes:
        instance: the object that the next effect is for; None while it does not exist.
    """

    def __init__(self, transcript: Transcript, instance: Any) -> None:
        self.effects: list[Effect] = transcript.effects
        self.name: bytes = transcript.name
        self.size_max: int = transcript.size_max
        self.instance = instance
        self.at = 0

    @property
    def has_all_changes(self) -> bool:
        """Whether ``instance`` has the state that the runner was left with."""
        return not any(effect.change for effect in self.effects[self.at :])


class Effects:
    """See the module.

    Attributes:
        places: by path.
        refusals, sets: as in ``Outcome``.
    """

    def __init__(self) -> None:
        self.places: dict[bytes, Place] = {}
        self.refusals: dict[int, bytes] = {}
        self.sets: dict[int, bytes] = {}
        self.moment: Moment | None = None

    def find(
        self, path: bytes, instance: Any, name: bytes, key: int, size_max: int
    ) -> Effect | None:
        """The next effect with this key, if it is valid for this class, instance and room."""
        place = self.places.get(path)
        if place is None or place.instance is not instance or place.name != name:
            return None
        for at in range(place.at, len(place.effects)):
            effect = place.effects[at]
            if effect.key == key:
                if size_max != place.size_max and depends_on_room(effect, size_max):
                    return None
                place.at = at
                return effect
            if effect.change:
                break
        return None

    def take(self, path: bytes, instance: Any, effect: Effect) -> None:
        """Apply the effect that ``find`` has just returned; ``instance`` may be new."""
        place = self.places[path]
        place.at += 1
        place.instance = instance
        if instance is not None:
            instance.has_changed, instance.retry_ms = effect.has_changed, effect.retry_ms
            instance.refused_bytes = effect.refused_bytes
            if effect.change:
                instance.take(effect.change, is_base=effect.is_base)

    def abandon(self, path: bytes) -> None:
        """Take no more effects on this object."""
        self.places.pop(path, None)

    def call_of(self, effect: Effect, asked: bytes) -> bytes:
        """The call as the runner has run it."""
        assert self.moment is not None
        seed = (self.moment.seed + effect.number) % _SEEDS
        return pack_call(asked, self.moment.time_ms, self.moment.date_ms, seed)


def depends_on_room(effect: Effect, size_max: int) -> bool:
    """Whether a command might have ended otherwise with this limit on the size of its object."""
    would_fit = 0 < effect.refused_bytes <= size_max
    return would_fit or (bool(effect.change) and effect.size_bytes > size_max)
