"""A worker's metrics, read from its core at scrape time."""

from collections.abc import Callable
from typing import Final

from quorate.actors.core.partition import Partition
from quorate.actors.core.worker import WorkerCore
from quorate.prometheus import Metric, Samples

_COUNTERS: Final = {
    "commands": "Runs of commands, messages and reminders, repeated ones included.",
    "queries": "Runs of queries.",
    "messages": "Messages that have run to their end.",
    "reminders": "Reminders that have run to their end.",
    "failed_calls": "Calls of commands that have raised or failed.",
    "timeouts": "Methods that were cancelled after the call timeout.",
    "retries": "Failures of messages and reminders that will run again.",
    "set_aside": "Messages, reminders and calls that were set aside.",
    "conflicts": "Commands that were undone to break a deadlock or follow a handover.",
    "repeats": "Calls that were sent again, and got their saved answer.",
    "doubts": "Joined actors that have not heard the outcome of their transaction.",
    "saves": "Transactions sent to the nodes to save commands.",
    "refused_saves": "Saves that the nodes have refused.",
    "activations": "Activations begun.",
    "loads": "Records read from the nodes.",
    "partitions_taken": "Partitions that the worker has got.",
    "holds_lost": "Partitions that it has lost without a handover.",
    "refused_connections": "Connections that have ended without proof of the secret.",
}


def _counter(name: str, words: str) -> Metric:
    return Metric(f"quorate_worker_{name}_total", "counter", words, lambda core: core.counts[name])


def _by_class(name: str, words: str, read: Callable[[list[Partition]], float]) -> Metric:
    def samples(core: WorkerCore) -> Samples:
        held = [each for each in core.partitions.values() if each.is_serving]
        return [((it.name,), read([each for each in held if each.code is it])) for it in core.codes]

    return Metric(f"quorate_worker_{name}", "gauge", words, samples, ("class",))


def _lateness_seconds(held: list[Partition]) -> float:
    waits = [
        it.host.date_ms() - min(it.wakeups.alarms.values()) for it in held if it.wakeups.alarms
    ]
    return max([0, *waits]) / 1000


METRICS: Final = (
    _by_class("partitions", "Partitions that the worker serves.", len),
    _by_class("active_actors", "Actors in memory.", lambda held: sum(len(p.active) for p in held)),
    _by_class(
        "waiting_messages",
        "Messages in the inboxes of its partitions.",
        lambda held: sum(len(names) for each in held for names in each.wakeups.mail.values()),
    ),
    _by_class(
        "actors_with_reminders",
        "Actors that have a reminder.",
        lambda held: sum(len(each.wakeups.alarms) for each in held),
    ),
    _by_class(
        "reminder_lateness_seconds", "How long the oldest reminder has been due.", _lateness_seconds
    ),
    Metric(
        "quorate_worker_queued_bytes",
        "gauge",
        "Size of the calls that have no answer yet.",
        lambda core: core.queued_bytes,
    ),
    *(_counter(name, words) for name, words in _COUNTERS.items()),
)
