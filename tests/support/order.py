"""A pytest plugin: orders the tests so that the cores are busy until the end of a run.

xdist gives each worker an equal slice of the list, and an idle worker takes over the end of
another's. Real tests mostly wait, so all workers but one begin with them, and the last one fills
the gaps with tests in virtual time. Slow tests come first, because at the end the cores would idle
beside them. Tests marked ``alone`` run in a row, because cores idle each time that all must pause.
"""

from collections.abc import Hashable

import pytest

from support.shares import deal, seconds_of, sharing_a_fixture
from support.tiers import is_real

SLOW_SECONDS = 20


def _is_slow(item: pytest.Item) -> bool:
    return seconds_of(item) >= SLOW_SECONDS or bool(item.get_closest_marker("timeout"))


def _module_unless_slow(item: pytest.Item) -> Hashable:
    return sharing_a_fixture(item) if _is_slow(item) else item.path


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    workers = getattr(config, "workerinput", {}).get("workercount", 1)
    if workers == 1:
        return
    places = {item: (not _is_slow(item), place) for place, item in enumerate(items)}
    alone, real, virtual = [], [], []
    for item in sorted(items, key=places.get):
        kind = alone if item.get_closest_marker("alone") else real if is_real(item) else virtual
        kind.append(item)
    ordered, end = alone, 0
    for number, hand in enumerate(deal(real, workers - 1, _module_unless_slow)):
        ordered += sorted(hand, key=places.get)
        end += (len(items) - end) // (workers - number)  # of this worker's slice
        rest = max(0, len(virtual) - max(0, end - len(ordered)))
        ordered += virtual[rest:]
        del virtual[rest:]
    items[:] = ordered + virtual
