"""Turns the steps of the ``actors`` workload into calls, messages and an operator's writes."""

from typing import Any, Final

from msgspec.structs import replace

from quorate.client.client import Client
from quorate.errors import DidNotHappen
from quorate.lab.simulation.checks.actors import ActorChecker, Leg, Order
from quorate.lab.simulation.faults.draft import MS, SECOND
from quorate.lab.simulation.workloads.actors.account import Account
from quorate.lab.simulation.workloads.actors.process import DELAYED, ActorProcess
from quorate.lab.simulation.workloads.syntax import ParsedStep
from quorate.protocol import actor_records as records

PATIENCE_US: Final = 600 * SECOND
"""Beyond the end of a run, so that a call which hangs is seen."""


async def call(process: ActorProcess, order: Order, step: ParsedStep) -> object:
    """Call the method that a step names, or send it as a message; return the result."""
    timeout_ms = process.options.get("patience", PATIENCE_US) // MS
    arguments, delay_ms = _prepare(order, step), 0
    if order.is_mail and step.verb == "deposit" and order.is_delayed:
        delay_ms = step.options["delay"] // MS
        DELAYED.set((order.entry, delay_ms))
    account = process.client.actor(
        order.key,
        Account,
        timeout_ms=timeout_ms,
        idempotency_key=f"order {order.entry}" if order.has_key else None,
        delay_ms=delay_ms,
    )
    method = getattr(account, step.verb)
    return await (process.client.send(method, *arguments) if order.is_mail else method(*arguments))


def _prepare(order: Order, step: ParsedStep) -> tuple[Any, ...]:
    """Say what the order must do; return the arguments of its method."""
    (key, *to), options, entry = step.names, step.options, order.entry
    fails, is_nested = "fail" in options, "nested" in options
    order.is_mail, order.must_fail = "mail" in options, fails
    order.has_key, order.is_delayed = "key" in options, options.get("delay", 0) >= MS
    down_ms = (order.began_us + options["down"]) // MS if "down" in options else 0
    if step.verb == "get":
        return ()
    if step.verb == "deposit":
        order.legs = [Leg(key, 1)]
        if order.has_key and not order.is_mail:
            return entry, fails, down_ms, (order.began_us + options.get("poor", 0)) // MS
        return entry, fails, down_ms if order.is_mail else 0
    if step.verb == "poison":
        order.legs, order.must_fail = [Leg(key, 1)], True
        return (entry,)
    if step.verb == "audit":
        order.legs, order.reads = [Leg(key, 0)], to
        return entry, to, options.get("think", 0) // MS
    if step.verb in ("promise", "plan"):
        times = options.get("times", 1)
        order.legs = [Leg(key, 0)] + [Leg(key, 0, is_later=True)] * times
        return entry, options.get("after", 0) // MS, times
    order.legs = [Leg(key, -len(to)), *(Leg(it, 1, step.verb == "post") for it in to)]
    if step.verb == "post":
        return entry, to, fails, down_ms, options.get("delay", 0) // MS
    if key in to or (is_nested and len(set(to)) < len(to)):
        # As a message, a cycle would wait for better code for ever.
        order.must_fail, order.is_mail = True, False
    order.is_mail &= not (fails and is_nested)  # as would a failure that a caller has caught
    return entry, -len(to), to, options.get("think", 0) // MS, is_nested, fails


async def tamper(client: Client, order: Order, checker: ActorChecker) -> object:
    """Write an entry into an actor's record without telling its worker, as an operator might."""
    order.legs, path = [Leg(order.key, 1)], checker.actors[order.key].path("state")
    znode = await client.get(path)
    if not (record := records.decode(znode.data, records.Record)):
        raise DidNotHappen("it has no record yet")
    it = checker.account_in(record)
    it.balance, it.entries, it.fence = it.balance + 1, [*it.entries, order.entry], 0
    data = records.encode(replace(record, state=checker.kind.state_of(it, {})))
    return await client.set(path, data, version=znode.version)
