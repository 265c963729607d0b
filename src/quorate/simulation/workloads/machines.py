"""The documented import path of ``MachineTest``, which is in ``lab/user_classes/``."""

from quorate.lab.user_classes.specification import MachineTest

__all__ = ["MachineTest"]
