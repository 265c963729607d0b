"""The timetable agrees with a dict that is searched each time."""

import random

from quorate.client.core.timetable import Timetable


def test_a_timetable_gives_keys_in_order_and_takes_bounded_space():
    """Keys are put, moved, discarded and taken at random."""
    rng, table, model = random.Random(1), Timetable(), {}
    for _ in range(3_000):
        key, time_ms, choice = rng.randrange(40), rng.randrange(100), rng.random()
        if choice < 0.03:
            due = sorted((each for each in model if model[each] <= time_ms), key=model.get)
            assert table.take_due(time_ms) == due
            model = {each: model[each] for each in model if each not in due}
        elif choice < 0.3:
            table.discard(key)
            model.pop(key, None)
        else:
            table.put(key, time_ms)
            model.pop(key, None)
            model[key] = time_ms
        assert table.first_ms == min(model.values(), default=None)
        assert len(table._heap) <= 2 * len(model)
