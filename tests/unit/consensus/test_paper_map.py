"""The map from the paper to the code, in ``raft/__init__.py``."""

import pkgutil
import re

from quorate.consensus import raft


def test_every_name_in_the_map_exists():
    """A function that is renamed or moved must be renamed in the map too."""
    names = re.findall(r"``(\w+)\.([\w.]+)``", raft.__doc__.partition("Figure 2")[2])
    assert ("voting", "grant_vote") in names
    for module, name in names:
        pkgutil.resolve_name(f"{raft.__name__}.{module}:{name}")
