"""The documented import path of ``MachineTest``, which is in ``testing/machines/``."""

from quorate.testing.machines.specification import MachineTest

__all__ = ["MachineTest"]
