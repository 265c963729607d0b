"""Tries many simulated runs: in several processes, with failures shrunk and drawn as pages.

``lab/simulation/`` is one run from one seed, and pure. What needs real processes or time is here.
"""
