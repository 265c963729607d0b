"""The documented import path of ``Rng``."""

from quorate.lab.simulation.world import Dice, Rng

__all__ = ["Dice", "Rng"]
