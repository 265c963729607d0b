"""Replicated objects in the shell, which has no classes: values are written and shown as JSON."""

import ast
import base64
import json
import re
from collections import deque
from collections.abc import Callable, Collection
from datetime import datetime
from itertools import chain, repeat
from typing import Any

import click

from quorate.cli.shell.shell import Shell
from quorate.client import CallFailed, NoAuth, Refused, Unsupported, UsageError
from quorate.client.sync.recipes.objects import ObjectLink
from quorate.objects import codec
from quorate.objects.declare import unversioned
from quorate.objects.value_codec import untyped
from quorate.objects.wire import DESCRIBE, RAISED, RESULT


def _link(shell: Shell, path: str, **options: Any) -> ObjectLink:
    client = shell.client
    link = ObjectLink(client, client._engine, path, client._root, **options)  # noqa: SLF001
    link.has_session_leases = True  # the shell does not know what a class inherits from
    return link


def _class_at(shell: Shell, path: str) -> str:
    answer = _link(shell, path, reads="local").query(b"", DESCRIBE)
    return answer[1:].decode() if answer[:1] == RESULT else ""


def object_in(shell: Shell, path: str, data: bytes) -> dict[str, Any]:
    """Class and state, ready for JSON, if this data is that of an object; else nothing."""
    if not (b"\x80" <= data < b"\x90" or data[:1] in (b"\xde", b"\xdf")):  # a msgpack map
        return {}
    try:
        name = _class_at(shell, path)
        return {"class": name, "state": for_json(codec.decode(data))} if name else {}
    except (Unsupported, *codec.UNFIT):
        return {}


def for_json(value: Any) -> Any:
    """A decoded value as JSON can hold it; bytes become base64."""
    if isinstance(value, dict):
        return {str(for_json(key)): for_json(each) for key, each in value.items()}
    if isinstance(value, (list, tuple, deque, set, frozenset)):
        return list(map(for_json, value))
    if isinstance(value, bytes):
        return base64.b64encode(value).decode()
    return value if type(value) in codec.SCALARS else str(value)


def data_for(shell: Shell, path: str, given: bytes) -> bytes:
    """What ``set`` sends: msgpack if this is a JSON map for an object; else the given bytes."""
    try:
        state = json.loads(given)
        if type(state) is not dict:
            return given
        present, _ = shell.client.get(path)
    except ValueError, RecursionError, NoAuth:
        return given
    if not object_in(shell, path, present):
        return given
    try:
        return codec.encode(codec.tagged(_from_json(state, codec.decode(present))))
    except codec.UNFIT as error:
        raise UsageError(f"this JSON cannot be the state of {path}: {error}") from None


def _from_json(value: Any, model: Any) -> Any:
    """Inverse of ``for_json``. What JSON does not say is taken from the present value."""
    if type(value) is dict and type(model) is dict and model:
        keys = {str(for_json(key)): key for key in model}
        like, other = _common(model), _common(model.values())
        return {
            keys[key] if key in keys else _key_from_json(key, like): _from_json(
                each, model[keys[key]] if key in keys else other
            )
            for key, each in value.items()
        }
    if type(value) is list and isinstance(model, (list, *codec.EXTENSIONS)):
        models = model if isinstance(model, (list, tuple, deque)) else ()
        items = list(map(_from_json, value, chain(models, repeat(_common(model)))))
        return deque(items, model.maxlen) if type(model) is deque else type(model)(items)
    if type(value) is str and type(model) is bytes:
        return base64.b64decode(value, validate=True)
    if type(value) is str and type(model) is datetime:
        return datetime.fromisoformat(value)
    return value


def _key_from_json(key: str, model: Any) -> Any:
    is_text = model is None or type(model) in (str, bytes, datetime)
    try:
        return _from_json(key if is_text else ast.literal_eval(key), model)
    except SyntaxError:
        raise ValueError(f"the key {key!r} is not like the others") from None


def _common(values: Collection[Any]) -> Any:
    """One of the values, if all have the same type."""
    return next(iter(values)) if len(set(map(type, values))) == 1 else None


def _value(word: str, fraction: Callable[[str], float]) -> Any:
    if word.startswith("b:"):
        return word[2:].encode(errors="surrogateescape")
    try:
        json.loads(word)  # before ``fraction`` judges the front of a text such as 1.10.2
    except ValueError:
        return word
    return json.loads(word, parse_float=fraction)


def encode_arguments(words: tuple[str, ...], fraction: Callable[[str], float] = float) -> bytes:
    """The arguments of a call, from words like ``5`` or ``count=5``; ``fraction`` reads ``1.5``."""
    named = [word.split("=", 1) for word in words if re.match(r"[^\W\d]\w*=", word)]
    if 0 < len(named) < len(words):
        raise UsageError("give all arguments by position, or all as NAME=VALUE")
    values = {k: _value(v, fraction) for k, v in named} or [_value(it, fraction) for it in words]
    try:
        return codec.encode(values)
    except codec.UNFIT as error:
        raise UsageError(f"the arguments cannot be encoded: {error}") from None


def result_in(answer: bytes, title: str) -> Any:
    """The result of the call ``title``, for JSON. Raises Refused with the error that it has had."""
    if answer[:1] == RAISED:
        error, args, _ = codec.decode(answer[1:])
        raise Refused(f"{title} raised {error}({', '.join(map(repr, args or ()))})")
    if answer[:1] != RESULT:
        raise CallFailed(f"{title}: {answer[1:].decode(errors='replace')}")
    return for_json(untyped(answer[1:]))


@click.command("call", context_settings={"ignore_unknown_options": True})
@click.option("--timeout-ms", type=click.IntRange(min=1), help="Stop waiting after this long.")
@click.argument("path")
@click.argument("method", metavar="[CLASS.]METHOD")
@click.argument("words", nargs=-1, metavar="[[NAME=]VALUE]...")
@click.pass_obj
def call(
    shell: Shell, timeout_ms: int | None, path: str, method: str, words: tuple[str, ...]
) -> None:
    """Call a method of a replicated object.

    A value is JSON, b:TEXT for bytes, or else text. The first call of an object needs its class:

    \b
    call /stock Stock.put apple 5
    call /stock take item=apple count=2
    """  # noqa: D301 - click's mark for text that it must not rewrap
    place = shell.path(path)
    if not re.fullmatch(r"(\w{1,200}\.)?\w+", method):
        raise UsageError(f"{method!r} is not like Stock.take or take")
    name, _, method = method.rpartition(".")
    asked = method.encode() + b" " + encode_arguments(words)
    name = unversioned(name) or _class_at(shell, place)
    if not name:
        raise UsageError(f"there is no object at {place}; to create one, write CLASS.{method}")
    link = _link(shell, place, timeout_ms=timeout_ms)
    answer = link.query(name.encode(), DESCRIBE)
    if answer[:1] == RESULT:
        send = link.query if method.encode() in answer[1:].split() else link.command
        answer = send(name.encode(), asked)
    result = result_in(answer, f"{name}.{method}")
    shell.answer("" if result is None else json.dumps(result), path=place, result=result)
