"""``--few-seeds`` for a test that loops over seeds, because it judges their totals."""

from __future__ import annotations

from collections.abc import Callable, Iterator

import pytest

from support.tiers import SWEEPS


def sweep(config: pytest.Config, seeds: range, is_enough: Callable[[], object]) -> Iterator[int]:
    """All seeds; with ``--few-seeds`` the first fifth, and then more until it is enough."""
    runs_min = len(seeds) * (SWEEPS["seed"] if config.getoption("--few-seeds") else 1)
    for runs, seed in enumerate(seeds):
        if runs >= runs_min and is_enough():
            return
        yield seed
