"""Turns the steps of the ``actors`` workload into calls, messages and an operator's writes.

Every order is known to the checker before it is sent.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from msgspec.structs import replace

from quorate.client.core import requests
from quorate.client.core.actors.fibers import Fibers, Steps
from quorate.client.core.actors.wire import Reply
from quorate.errors import DidNotHappen, QuorateError
from quorate.lab.simulation.checks.actors import Leg, Order
from quorate.lab.simulation.workloads.actors.account import Account
from quorate.lab.simulation.workloads.actors.machine import kind_of
from quorate.lab.simulation.workloads.actors.process import ActorProcess
from quorate.lab.simulation.workloads.actors.steps import ActorStep
from quorate.protocol import actor_records as records

if TYPE_CHECKING:
    from quorate.lab.simulation.workloads.actors.bank import Bank

PATIENCE_MS: Final = 600_000
"""Beyond the end of a run, so that a call which hangs is seen."""


class Teller:
    """Makes the calls of all processes.

    Attributes:
        waiting: the orders without an answer, with their processes.
    """

    def __init__(self, bank: Bank) -> None:
        self.waiting: dict[Order, ActorProcess] = {}
        self._bank, self._world, self._checker = bank, bank.world, bank.checker
        self._kind = kind_of(Account)

    def begin(self, process: ActorProcess, step: ActorStep) -> None:
        """Begin a step, in a turn of its process."""
        if process.caller.failure is not None:
            return
        order = self._checker.begin(process.name, step.verb, step.keys[0])
        self.waiting[order] = process
        then = partial(self._on_outcome, order)
        fibers = Fibers(then)
        if step.verb == "set":
            order.legs = [Leg(order.key, 1)]
            fibers.advance(self._set(process, order, then))
            return
        arguments = self._prepare(order, step)
        asked = self._kind.methods[step.verb.encode()].encode(arguments, {})
        if order.is_mail:
            fibers.advance(self._mail(process, order, asked, then))
        else:
            timeout_ms = process.machine.options.get("patience", PATIENCE_MS)
            process.caller.call(
                self._kind.name,
                order.key,
                asked,
                then,
                is_query=not arguments,
                timeout_ms=timeout_ms,
            )

    def _prepare(self, order: Order, step: ActorStep) -> tuple[Any, ...]:
        """Say what the order must do; return the arguments of its method."""
        (key, *to), options, entry = step.keys, step.options, order.entry
        fails, is_nested = "fail" in options, "nested" in options
        order.is_mail, order.must_fail = "mail" in options, fails
        down_ms = self._world.now_ms + options["down"] if "down" in options and order.is_mail else 0
        if step.verb == "get":
            return ()
        if step.verb == "deposit":
            order.legs = [Leg(key, 1)]
            return entry, fails, down_ms
        if step.verb == "poison":
            order.legs, order.must_fail = [Leg(key, 1)], True
            return (entry,)
        if step.verb == "promise":
            times = options.get("times", 1)
            order.legs = [Leg(key, 0)] + [Leg(key, 0, is_later=True)] * times
            return entry, options.get("after", 0), times
        order.legs = [Leg(key, -len(to)), *(Leg(it, 1, step.verb == "post") for it in to)]
        if step.verb == "post":
            return entry, to, fails, self._world.now_ms + options.get("down", 0)
        if key in to or (is_nested and len(set(to)) < len(to)):
            # As a message, a cycle would wait for better code for ever.
            order.must_fail, order.is_mail = True, False
        order.is_mail &= not (fails and is_nested)  # as would a failure that a caller has caught
        return entry, -len(to), to, options.get("think", 0), is_nested, fails

    def _mail(
        self, process: ActorProcess, order: Order, asked: bytes, then: Callable[[Any], None]
    ) -> Steps[None]:
        """What ``client.send`` does."""
        store = process.caller.store
        yield from store.prepare(self._kind.name, self._checker.partitions)
        letter = records.encode(records.Letter(process.unique(12).hex(), asked, process.date_ms()))
        inbox = self._checker.actors[order.key].path("inbox") + "-"
        then((yield store.send(store.creation(inbox, letter, sequential=True))))

    def _set(self, process: ActorProcess, order: Order, then: Callable[[Any], None]) -> Steps[None]:
        """Make an entry behind the back of the actor."""
        store, kind = process.caller.store, self._kind
        path = self._checker.actors[order.key].path("state")
        (znode,) = yield from store.read(requests.get, path)
        record = znode and records.decode(znode.data, records.Record)
        if not (znode and record):
            raise DidNotHappen("it has no record yet")
        it = self._checker.account_in(record)
        it.balance, it.entries, it.fence = it.balance + 1, [*it.entries, order.entry], 0
        data = records.encode(replace(record, state=kind.state_of(it, {})))
        then((yield store.send(requests.set_data(*store.at(path), data, znode.version))))

    def _on_outcome(self, order: Order, outcome: Any) -> None:
        if isinstance(outcome, Reply):
            try:
                outcome = self._kind.methods[order.verb.encode()].read(outcome.answer)
            except Exception as error:
                outcome = error
        if isinstance(outcome, Exception) and not isinstance(outcome, QuorateError):
            self._bank.on_failure(f"{order} has raised", outcome)
        is_closed = self.waiting.pop(order).caller.failure is not None
        # Not within the core, whose fibers would catch a violation.
        self._world.after(0, partial(self._bank.on_outcome, order, outcome, is_closed=is_closed))
