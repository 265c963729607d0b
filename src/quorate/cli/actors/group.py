"""The subcommands of ``quorate actors``, and their tables."""

import asyncio
import json
import re
from collections.abc import Awaitable, Callable
from contextlib import suppress
from datetime import datetime
from decimal import Decimal
from typing import Any, Final

import click
from msgspec.structs import replace

from quorate.cli.actors import changes
from quorate.cli.actors.znodes import GARBLED, Mail, Reader
from quorate.cli.common.client_options import auth_option, servers_option
from quorate.cli.common.columns import Cell, Painted, print_table
from quorate.cli.common.options import (
    InOrder,
    exit_if_unknown,
    json_option,
    print_json,
    read_duration_ms,
)
from quorate.cli.common.tls_options import TlsFiles, tls_options
from quorate.cli.shell.objects import encode_arguments
from quorate.client import connect
from quorate.client.core.actors.store import copyable
from quorate.errors import CallFailed, QuorateError, UsageError
from quorate.printable import printable
from quorate.protocol import actor_records as records
from quorate.protocol.actor_layout import ROOT

REQUEST_TIMEOUT_MS: Final = 10_000
MESSAGES_MAX: Final = 100
_ARGUMENTS_MAX: Final = 60
_WANTS_TEXT: Final = re.compile(r"the arguments do not fit .*\bstr\b")

_HELP: Final = """Show, call and delete actors, and retry or drop their failed work.

No subcommand needs the classes, and only `call` needs a worker.

\b
quorate actors list
quorate actors keys Account --prefix an
quorate actors show Account ann
quorate actors call Account ann deposit 5 --idempotency-key order-17
quorate actors delete Account ann
quorate actors failed
quorate actors retry Account-17-f0

Times are local. Exit codes: 0 success; 1 no such class, actor or name, the method has raised, or no
node or worker answers; 2 usage error; 3 a change may or may not have happened.
"""

Answer = dict[str, Any]


@click.group("actors", cls=InOrder, help=_HELP, context_settings={"max_content_width": 100})
def command() -> None:
    """Only holds the subcommands."""


def _subcommand(
    name: str, show: Callable[[Answer], None], **settings: bool
) -> Callable[[Any], None]:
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
        made = command.command(name, help=work.__doc__, context_settings=settings)(
            json_option(servers_option(auth_option(run)))
        )
        made.params[:0] = reversed(getattr(work, "__click_params__", []))

    return register


def _say(text: str) -> None:
    click.echo(printable(text))


def _date(date_ms: int) -> str:
    try:
        return f"{datetime.fromtimestamp(date_ms // 1000).astimezone():%Y-%m-%d %H:%M:%S}"
    except ValueError, OverflowError, OSError:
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
    headings = (
        "class",
        "workers",
        "partitions held",
        "records",
        "waiting",
        "late",
        "failed",
        "idempotency keys",
    )
    rows = [
        [
            it["name"],
            str(len(it["workers"])),
            _alarming(f"{it['partitions'] - len(it['unheld'])}/{it['partitions']}", it["unheld"]),
            *(f"{it[name]:,}" for name in ("records", "waiting")),
            *(_alarming(f"{it[name]:,}", it[name]) for name in ("late", "failed")),
            f"{it['idempotency_keys']:,}",
        ]
        for it in answer["classes"]
    ]
    print_table(headings, rows, headings[1:])


@_subcommand("list", _print_classes)
async def _list(reader: Reader) -> Answer:
    """Count each class's workers, records, messages, late reminders, failures, idempotency keys."""
    return {"classes": [await reader.status(*each) for each in (await reader.classes()).items()]}


def _print_keys(answer: Answer) -> None:
    if answer["keys"]:
        click.echo("\n".join(map(printable, answer["keys"])))
    if answer["more"]:
        click.echo(f"and {answer['more']:,} more", err=True)


@_subcommand("keys", _print_keys)
@click.argument("kind", metavar="CLASS")
@click.option("--prefix", default="", metavar="TEXT", help="Only the keys that begin with this.")
@click.option("--limit", type=click.IntRange(0), metavar="COUNT", help="Only the first ones.")
async def _keys(reader: Reader, kind: str, prefix: str, limit: int | None) -> Answer:
    """Show the keys of a class's stored actors, sorted, one on each line."""
    return await reader.keys(kind, prefix, limit)


def _shortened(arguments: object) -> str:
    text = _json(arguments)
    return text if len(text) <= _ARGUMENTS_MAX else text[: _ARGUMENTS_MAX - 3] + "..."


def _print_jobs(jobs: list[Answer]) -> None:
    def row(job: Answer) -> list[Cell]:
        given = _shortened(job["arguments"])
        if job["is_reminder"]:
            given = f"(reminder) {given}" if job["arguments"] else "(reminder)"
        date_ms = job["due_ms"] or job["date_ms"]
        return [
            job["name"],
            _alarming(job["state"], job["reason"]),
            _json(job["key"]),
            job["method"] or "-",
            given,
            _date(date_ms) if date_ms else "-",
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
        rows = [
            [name, at["method"], _shortened(at["arguments"]), _date(at["due_ms"]), _period(at)]
            for name, at in it["reminders"].items()
        ]
        print_table(("reminder", "method", "arguments", "due", "repeats"), rows)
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


_timeout_option: Final = click.option(
    "--timeout",
    "timeout_ms",
    default="30s",
    show_default=True,
    metavar="TIME",
    callback=read_duration_ms,
    help="How long to wait for the actor's worker.",
)


def _print_result(answer: Answer) -> None:
    if answer["result"] is not None:
        text = _json(answer["result"])
        click.echo(text if text.isprintable() else json.dumps(answer["result"]))  # still JSON


def _exact_float(text: str) -> float:
    """Refuse a number that would lose digits: only the worker knows whether it is a ``Decimal``."""
    number = float(text)
    with suppress(ArithmeticError):  # an exponent that is too large even for a Decimal
        given, sent = Decimal(text), Decimal(repr(number))
        if given == sent and given.compare_total_mag(sent) >= 0:
            return number
    raise UsageError(
        f"{text} would be sent as {number!r}. For a Decimal or a str, write it in JSON's quotes: "
        f"'\"{text}\"'; for a float, write {number!r}"
    )


@_subcommand("call", _print_result, ignore_unknown_options=True)  # for negative numbers
@click.argument("kind", metavar="CLASS")
@click.argument("key")
@click.argument("method")
@click.argument("words", nargs=-1, metavar="[[NAME=]VALUE]...")
@click.option("--idempotency-key", metavar="TEXT", help="A repeat with this key does not run.")
@_timeout_option
async def _call(
    reader: Reader, kind: str, key: str, method: str, words: tuple[str, ...], **options: Any
) -> Answer:
    """Call a command or query, and print its result as JSON.

    A value is JSON, b:TEXT for bytes, or else text. Give all by position, or all by name.
    Write a Decimal, or text that looks like a number, in JSON's quotes: '"19.90"'. Even a query
    stores an actor for a new or mistyped KEY.
    """
    if not method.isidentifier():
        raise UsageError(f"{method!r} is not the name of a method")
    for word in words:  # a misspelt --idempotency-key must not become an argument
        if word.startswith("--"):
            raise UsageError(f"there is no option {word}; as a value, write it in JSON's quotes")
    asked = method.encode() + b" " + encode_arguments(words, _exact_float)
    if len(asked) > records.ASKED_BYTES_MAX:
        raise UsageError(f"the arguments have more than {records.ASKED_BYTES_MAX:,} bytes")
    try:
        result = await changes.call(reader.client, await reader.find(kind, key), asked, **options)
    except CallFailed as error:
        if not _WANTS_TEXT.search(str(error)):
            raise
        raise CallFailed(f"{error}; to give text, write it in JSON's quotes: '\"10115\"'") from None
    return {"class": kind, "key": key, "result": result}


def _print_deleted(it: Answer) -> None:
    _say(f"deleted: {it['class']}({it['key']!r})")
    if it["waiting"] or it["failed"]:
        _say(
            f"its messages stay, {it['waiting']:,} waiting and {it['failed']:,} set aside, and one "
            "that runs makes a new actor; see `quorate actors show` and `drop`"
        )


@_subcommand("delete", _print_deleted)
@click.argument("kind", metavar="CLASS")
@click.argument("key")
@_timeout_option
async def _delete(reader: Reader, kind: str, key: str, timeout_ms: int) -> Answer:
    """Delete an actor's fields and reminders. Its messages and idempotency keys stay."""
    actor = await reader.find(kind, key)
    waiting, failed = [len(await reader.mail_of(actor, it)) for it in ("inbox", "failed")]
    if not await changes.delete(reader.client, actor, timeout_ms):
        raise QuorateError(f"{actor} has no saved state and no reminder; nothing was changed")
    return {"class": kind, "key": key, "waiting": waiting, "failed": failed}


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
        if records.is_plain_call(each.letter):
            raise UsageError(
                f"{each.name} is a call without an idempotency key, and its caller may have made "
                "it again. Drop it; if it is still wanted, make it with `quorate actors call`"
            )
    found = await reader.failed(None, with_stuck=False) if is_all else mail
    calls = [each.name for each in found if each.letter and records.is_plain_call(each.letter)]
    mail = [each for each in found if each.letter and not records.is_plain_call(each.letter)]
    acl = copyable((await reader.client.get_acl(ROOT)).entries) if mail else []

    async def move(each: Mail) -> None:
        assert each.letter is not None
        data = records.encode(replace(each.letter, reason=""))
        async with reader.client.transaction() as transaction:
            transaction.delete(each.path)
            transaction.create(each.actor.mail(), data, sequential=True, acl=acl)

    garbled = [each.name for each in found if not each.letter]
    left = {kind: names for kind, names in (("garbled", garbled), ("calls", calls)) if names}
    return {"retried": await _change_each(mail, move)} | left


@_subcommand("drop", _print_done)
@click.argument("names", metavar="NAME...", nargs=-1, required=True)
async def _drop(reader: Reader, names: tuple[str, ...]) -> Answer:
    """Delete what was set aside, or messages that wait."""
    mail = [await reader.named(name) for name in dict.fromkeys(names)]
    return {"dropped": await _change_each(mail, lambda each: reader.client.delete(each.path))}
