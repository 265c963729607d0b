"""The subcommands of ``quorate actors``, and their tables."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Awaitable, Callable
from datetime import datetime
from typing import Any, Final

import click
from msgspec.structs import replace

from quorate.cli.actors.znodes import GARBLED, Mail, Reader
from quorate.cli.client_options import auth_option, servers_option
from quorate.cli.columns import Cell, Painted, print_table
from quorate.cli.options import InOrder, exit_if_unknown, json_option, print_json
from quorate.cli.tls_options import TlsFiles, tls_options
from quorate.client import connect
from quorate.client.core.actors.store import copyable
from quorate.errors import QuorateError, UsageError
from quorate.printable import printable
from quorate.protocol import actor_records as records
from quorate.protocol.actor_layout import ROOT

REQUEST_TIMEOUT_MS: Final = 10_000
MESSAGES_MAX: Final = 100
_ARGUMENTS_MAX: Final = 60

_HELP: Final = """Show actors, and retry or drop their failed work. It needs no class and no worker.

\b
quorate actors list
quorate actors show Account ann
quorate actors failed
quorate actors retry Account-17-f0

Times are local. Exit codes: 0 success; 1 no such class or name, or no node answers; 2 usage error;
3 a change may or may not have happened.
"""

Answer = dict[str, Any]


@click.group("actors", cls=InOrder, help=_HELP, context_settings={"max_content_width": 100})
def command() -> None:
    """Only holds the subcommands."""


def _subcommand(name: str, show: Callable[[Answer], None]) -> Callable[[Any], None]:
    """Make a command of a coroutine function that gets a ``Reader`` and returns the JSON."""

    def register(work: Callable[..., Awaitable[Answer]]) -> None:
        async def ask(servers: str, auth: Any, tls: TlsFiles, **given: Any) -> Answer:
            options: Answer = {"tls": tls.context(), "request_timeout_ms": REQUEST_TIMEOUT_MS}
            async with connect(servers, auth=auth, **options) as client:
                await client.sync()
                return await work(Reader(client), **given)

        def run(as_json: bool, **given: Any) -> None:
            with exit_if_unknown():
                (print_json if as_json else show)(asyncio.run(ask(**given)))

        tls_options(run)
        made = command.command(name, help=work.__doc__)(
            json_option(servers_option(auth_option(run)))
        )
        made.params[:0] = reversed(getattr(work, "__click_params__", []))

    return register


def _say(text: str) -> None:
    click.echo(printable(text))


def _date(date_ms: int) -> str:
    try:
        return f"{datetime.fromtimestamp(date_ms // 1000).astimezone():%Y-%m-%d %H:%M:%S}"
    except (ValueError, OverflowError, OSError):
        return f"{date_ms} ms"


def _json(value: object) -> str:
    return json.dumps(value, ensure_ascii=False)


def _alarming(text: str, is_wrong: object) -> Cell:
    return Painted(text, "red" if is_wrong else "")


# ---- reading -----------------------------------------------------------------------------------


def _print_classes(answer: Answer) -> None:
    if not answer["classes"]:
        _say(f"there is no class of actors in {ROOT}; a chroot belongs into --servers")
        return
    headings = ("class", "workers", "partitions held", "records", "waiting", "late", "failed")
    rows = [
        [
            it["name"],
            str(len(it["workers"])),
            _alarming(f"{it['partitions'] - len(it['unheld'])}/{it['partitions']}", it["unheld"]),
            *(f"{it[name]:,}" for name in ("records", "waiting")),
            *(_alarming(f"{it[name]:,}", it[name]) for name in ("late", "failed")),
        ]
        for it in answer["classes"]
    ]
    print_table(headings, rows, headings[1:])


@_subcommand("list", _print_classes)
async def _list(reader: Reader) -> Answer:
    """Show each class: workers, records, waiting messages, late reminders and failed work."""
    return {"classes": [await reader.status(*each) for each in (await reader.classes()).items()]}


def _print_jobs(jobs: list[Answer]) -> None:
    def row(job: Answer) -> list[Cell]:
        given = "(reminder)" if job["is_reminder"] else _json(job["arguments"])
        return [
            job["name"],
            _alarming(job["state"], job["reason"]),
            _json(job["key"]),
            job["method"] or "-",
            given if len(given) <= _ARGUMENTS_MAX else given[: _ARGUMENTS_MAX - 3] + "...",
            _date(job["date_ms"]) if job["date_ms"] else "-",
            job["reason"],
        ]

    print_table(("name", "state", "key", "method", "arguments", "date", "reason"), map(row, jobs))


def _print_actor(it: Answer) -> None:
    holder = f"on {it['worker']}" if it["worker"] else "which has no worker"
    _say(f"{it['class']}({it['key']!r}) is in partition {it['partition']}, {holder}")
    if it["is_garbled"]:
        _say(f"record: {GARBLED}")
    elif it["state"] is None:
        _say("no state is saved, so its fields have their defaults")
    else:
        _say(f"saved at {_date(it['saved_ms'])} by version {it['version']}")
        fields = it["state"] if isinstance(it["state"], dict) else {"(garbled)": it["state"]}
        fields = fields | {f"{name} (kept)": each for name, each in it["kept"].items()}
        click.echo()
        print_table(("field", "value"), ([name, _json(each)] for name, each in fields.items()))
    if it["reminders"]:
        click.echo()
        rows = [[name, _date(at["due_ms"]), _period(at)] for name, at in it["reminders"].items()]
        print_table(("reminder", "due", "repeats"), rows)
    if it["messages"]:
        click.echo()
        _print_jobs(it["messages"])
    if (more := it["failed"] + it["waiting"] - len(it["messages"])) > 0:
        _say(f"and {more:,} more")


def _period(reminder: Answer) -> str:
    if reminder["cron"]:
        return f"{reminder['cron']} {reminder['zone']}"
    return f"every {reminder['every_ms']:,} ms" if reminder["every_ms"] else "no"


@_subcommand("show", _print_actor)
@click.argument("kind", metavar="CLASS")
@click.argument("key")
async def _show(reader: Reader, kind: str, key: str) -> Answer:
    """Show an actor's saved fields, reminders and messages."""
    if key.encode(errors="replace").decode() != key:
        raise UsageError(f"the key {key!r} is not UTF-8")
    return await reader.actor(kind, key, MESSAGES_MAX)


def _print_failed(answer: Answer) -> None:
    if answer["failed"]:
        _print_jobs(answer["failed"])
    else:
        _say("nothing is set aside, and no message is stuck")


@_subcommand("failed", _print_failed)
@click.argument("kind", metavar="[CLASS]", required=False)
async def _failed(reader: Reader, kind: str | None) -> Answer:
    """Show what was set aside, and the messages that keep failing."""
    return {"failed": [each.describe() for each in await reader.failed(kind, with_stuck=True)]}


# ---- changing ----------------------------------------------------------------------------------


def _print_done(answer: Answer) -> None:
    for verb, names in answer.items():
        _say(f"{verb}: {' '.join(names) or 'none'}")


async def _change_each(mail: list[Mail], change: Callable[[Mail], Awaitable[object]]) -> list[str]:
    for done, each in enumerate(mail):
        try:
            await change(each)
        except QuorateError:
            click.echo(f"quorate: stopped at {each.name}; the {done} before it are done", err=True)
            raise
    return [each.name for each in mail]


@_subcommand("retry", _print_done)
@click.argument("names", metavar="[NAME]...", nargs=-1)
@click.option("--all", "is_all", is_flag=True, help="Retry all that was set aside.")
async def _retry(reader: Reader, names: tuple[str, ...], is_all: bool) -> Answer:
    """Put what was set aside at the end of its inbox."""
    if is_all == bool(names):
        raise UsageError("give either names from `quorate actors failed`, or --all")
    mail = [await reader.named(name) for name in dict.fromkeys(names)]
    for each in mail:
        if each.folder == "inbox":
            raise UsageError(
                f"{each.name} is in its inbox, where a worker tries it again by itself"
            )
        if each.letter is None:
            raise UsageError(f"{each.name} can only be dropped; {GARBLED}")
    found = await reader.failed(None, with_stuck=False) if is_all else mail
    mail = [each for each in found if each.letter]
    acl = copyable((await reader.client.get_acl(ROOT)).entries) if mail else []

    async def move(each: Mail) -> None:
        assert each.letter is not None
        data = records.encode(replace(each.letter, reason=""))
        async with reader.client.transaction() as transaction:
            transaction.delete(each.path)
            transaction.create(each.actor.path("inbox") + "-", data, sequential=True, acl=acl)

    garbled = [each.name for each in found if not each.letter]
    return {"retried": await _change_each(mail, move)} | ({"garbled": garbled} if garbled else {})


@_subcommand("drop", _print_done)
@click.argument("names", metavar="NAME...", nargs=-1, required=True)
async def _drop(reader: Reader, names: tuple[str, ...]) -> Answer:
    """Delete what was set aside, or messages that wait."""
    mail = [await reader.named(name) for name in dict.fromkeys(names)]
    return {"dropped": await _change_each(mail, lambda each: reader.client.delete(each.path))}
