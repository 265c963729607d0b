"""Mutants of replicated objects that need a rare coincidence: scripts catch them, seeds do not."""

from typing import Any

from quorate.client.core import requests
from quorate.lab.mutants.mutant import Group, Patches
from quorate.objects.instance import Instance
from quorate.objects.metering import Meter
from quorate.objects.runner.core import Runner
from quorate.objects.timers import Timers
from quorate.objects.values.lineage import Lineage
from quorate.objects.wire import pack_call
from quorate.service.objects.class_switches import Trial
from quorate.tree.objects import classes, parked_calls
from quorate.tree.state import State

SCRIPTED = Group("objects, by script", workload="objects")
_DOCS = "documentation: objects"


@SCRIPTED.mutant(Instance, "query", _DOCS)
def keeps_the_changes_of_a_query(self: Instance, call: bytes) -> bytes:
    """A query that changes its object is undone."""
    return self._run(call, Meter(100_000), True)


@SCRIPTED.mutant(requests, "sync", "ZooKeeper §4.4")
def queries_without_sync(*_: Any) -> Any:
    """A query waits until its node has applied all that was committed before."""
    return requests.exists(b"/", "/")


@SCRIPTED.mutant(classes, "bind", _DOCS)
def forgets_retry_times_at_a_restore(original: Any, state: State) -> None:
    """A leader that was restored from a snapshot has all parked calls tried once."""
    original(state)
    state.host.timers = Timers()


@SCRIPTED.mutant(parked_calls, "may_wait", _DOCS)
def serves_a_parked_call_without_rights(*_: Any) -> bool:
    """A parked call is withdrawn if its caller has lost the right to write."""
    return True


@SCRIPTED.mutant(Trial, "advance", _DOCS)
def switches_without_a_trial(_self: Trial) -> bool:
    """If one conversion raises, the class is not switched."""
    return True


@SCRIPTED.mutant(Lineage, "runs_upgrade", _DOCS)
def runs_an_upgrade_twice(*_: Any, **__: Any) -> bool:
    """An upgrade method that is left in the source never meets data that it has converted."""
    return True


@SCRIPTED.mutant(Runner, "_converted", _DOCS)
def converts_at_the_present_time(original: Any, self: Runner, old: Any, key: int) -> Any:
    """A conversion sees the time of its switch, whenever it runs."""
    with Patches() as meanwhile:
        meanwhile.put(old.active, "since", pack_call(b"", self._work.moment.time_ms, 0, 0))
        return original(self, old, key)
