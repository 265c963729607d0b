"""A real node for the tests of applications, with faults on request. See docs/testing.md.

The ``quorate_server`` fixture is a ``QuorateServer``. This package does not depend on pytest.
"""

from quorate.testing.server import Fault, QuorateServer

__all__ = ["Fault", "QuorateServer"]
