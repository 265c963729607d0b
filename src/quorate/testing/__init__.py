"""For users' tests: a real node with faults on request, and their classes in the simulator.

The ``quorate_server`` fixture is a ``QuorateServer``. This package does not depend on pytest.
See docs/testing.md.
"""

from quorate.testing.server import Fault, QuorateServer

__all__ = ["Fault", "QuorateServer"]
