"""Runs users' methods with a budget of *steps* (deterministic CPU cost) and an undo journal.

``instrument`` gives each function a second body, which runs while ``HERE.meter`` is set and reports
to that ``Meter``. This guards against mistakes; it is not a sandbox.

    reach, rewrite, syntax          find the functions, and give them the second body
    budget, costs                   count steps
    journal, mutators, sequences    record changes and undo them
    meter, rules                    decide what an operator or a callable does
    readers, text, library          the callables that change nothing
    kinds                           what is known about classes and functions

Invariants:
    * steps and verdicts depend on the source text and the values only: not on the version of
      Python, the hash seed, caches or the log level
    * every change of the state is in the journal, or the call is marked *opaque*
"""

from quorate.objects.metering.budget import STEPS_MAX, OutOfSteps
from quorate.objects.metering.kinds import is_transparent
from quorate.objects.metering.meter import Meter
from quorate.objects.metering.reach import instrument

__all__ = ["STEPS_MAX", "Meter", "OutOfSteps", "instrument", "is_transparent"]
