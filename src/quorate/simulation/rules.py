"""The documented import path of ``Peers``."""

from quorate.lab.simulation.rules import Peers

__all__ = ["Peers"]
