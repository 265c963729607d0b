"""Lists what a release offers to programs, without starting a node.

    names       Python names that pages of docs/ show, with signatures, members and base classes
    commands    every command and option of ``quorate``
    settings    every setting that a variable and a key of the settings file can give to a node
    variables   environment variables that are neither settings nor options
    pytest      fixtures, markers and options of the plugin
    metrics     the tables of docs/reference/metrics.md, which another test compares with the code
    events      the tables of docs/reference/events.md, likewise
    spans       names of spans and of their attributes, from docs/reference/traces.md
    models      what ``quorate check --models`` lists
    faults      what ``quorate simulate faults`` lists: kinds, plots, actions of scenario files
    lessons     what ``quorate learn`` lists

``answers.py`` adds what only running nodes can answer, ``breaks.py`` compares two releases. Each
kind maps a name to facts about it. Defaults that programs rely on are facts: words, addresses and
switches. Default sizes, times and limits are left out, because a release may tune them; exceptions
are in ``_RELIED_ON``.
"""

import annotationlib
import dis
import inspect
import json
import re
from collections.abc import Iterator
from enum import Enum
from importlib import import_module
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any
from unittest.mock import Mock

import click
from click.testing import CliRunner

import quorate
from quorate import pytest_plugin
from quorate.cli.main import cli
from quorate.cli.shell.group import COMMANDS as SHELL_COMMANDS
from quorate.errors import SettingsError
from quorate.lab.lessons.catalogue import LESSONS
from quorate.node.settings.sources import load_settings
from support import ROOT

DOCS = ROOT / "docs"
Facts = dict[str, Any]

_MODULES = {
    "quorate.client": None,  # None: all that is in __all__
    "quorate.client.sync": None,
    "quorate": None,
    "quorate.protocol.zookeeper_client": [
        "Part",
        "once",
        "set_data",
    ],  # docs/reference/exactly-once.md
    "quorate.pytest_plugin": ["QuorateCluster"],
    "quorate.replication.state_machine": ["ApplyContext", "StateMachine"],
    "quorate.simulation.workloads.machines": ["MachineTest"],
    "quorate.simulation.world": ["Dice", "Rng"],
    "quorate.objects.shipped": None,
    "quorate.objects.blocking": [
        *("Lock", "RLock", "BoundedSemaphore", "Condition", "Barrier", "NotAcquired"),
    ],
    "quorate.testing": None,
    "quorate.checking.recorder": ["Recorder"],
    "quorate.errors": ["NoQuorum"],  # docs/guides/embedded.md
    "quorate.embedded": ["MemberStart"],
    "quorate.merging": None,
    "quorate.merging.calm": ["analyse", "checked"],
    "quorate.merging.rules": ["Program", "Collection", "Table", "Scratch", "Output", "Channel"],
    "quorate.client.rules": ["Peer"],
    "quorate.simulation.rules": ["Peers"],
    "quorate.testing.actors": ["QuorateActors", "Actors"],
    "quorate.testing.campaigns": None,
    "quorate.checking.reading": ["read_history"],
    "quorate.checking.models": ["model_named"],
    "quorate.checking.linearizability": ["check"],
    "quorate.checking.verdict": ["Verdict", "Answer"],
    "quorate.checking.model": ["Model"],
    "quorate.beat": ["Scheduler"],
    "quorate.learn.carts": [
        *("CLICKS", "REPLICAS", "Destructive", "Disorderly", "Monotone", "ordered"),
    ],
}
_MADE_BY_USERS = {"NotYet", "QuorateServer", "Recorder", "Table", "Channel", "Peer", "Peers"}
"""Classes whose constructors are documented, beside tuples and dataclasses."""

_PROTOCOLS = {
    *("__enter__", "__aenter__", "__await__", "__call__"),
    *("__iter__", "__aiter__", "__next__", "__anext__"),
}
_VARIABLES = ("QUORATE_CONFIG", "QUORATE_PURE", "NOTIFY_SOCKET")
_RELIED_ON = {"tick", "request_max", "nodes", "base_port"}
"""How long sessions may be, how large znodes, and where the nodes of ``quorate up`` are."""

_QUANTITY = re.compile(r"[\d.]+[a-zA-Z]*")
_ANY_NUMBER = 1_000_000
"""Arguments that a command takes if it sets no maximum."""


def offered() -> dict[str, dict[str, Facts]]:
    """Everything, by kind and name."""
    return {
        "names": dict(_names()),
        "commands": dict(_commands(cli, "quorate")),
        "settings": dict(_settings()),
        "variables": dict(_variables()),
        "pytest": dict(_plugin()),
        "metrics": {
            name: _metric(name, kind, labels)
            for name, kind, labels, _ in _table("reference/metrics.md", "name")
        },
        "events": {
            name: {"fields": re.findall(r"{(\w+)", line)}
            for name, _, line, _ in _table("reference/events.md", "event")
        },
        "spans": dict(_spans()),
        "models": dict(_models()),
        "faults": dict(_faults()),
        "lessons": {lesson.name: {} for lesson in LESSONS},
    }


# ---- Python --------------------------------------------------------------------------------------


def _names() -> Iterator[tuple[str, Facts]]:
    known: dict[Any, str] = {kind: kind.__name__ for kind in (int, str, tuple, ValueError)}
    for module_name, names in _MODULES.items():
        module = import_module(module_name)
        for name in names or module.__all__:
            path, found = f"{module_name}.{name}", getattr(module, name)
            if not isinstance(found, type):
                yield path, _describe(found)
            elif found in known:
                yield path, {"same_as": known[found]}
            else:
                yield path, _describe_class(found, known)
                known[found] = path
                for member, value in _members(found):
                    yield f"{path}.{member}", _describe(value)


def _members(owner: type) -> Iterator[tuple[str, Any]]:
    """Public attributes that the class, or a base class of ours, defines or gives its instances."""
    if issubclass(owner, Enum):
        yield from owner.__members__.items()
        return
    members: dict[str, Any] = dict.fromkeys(getattr(owner, "__dataclass_fields__", ()))
    for found in inspect.classify_class_attrs(owner):
        if found.defining_class.__module__.startswith("quorate"):
            members[found.name] = None if found.name in _PROTOCOLS else getattr(owner, found.name)
    for base in owner.__mro__:
        if base.__module__.startswith("quorate"):
            declared = annotationlib.get_annotations(base, format=annotationlib.Format.STRING)
            members = dict.fromkeys([*declared, *_assigned(vars(base).get("__init__"))]) | members
    for name, value in members.items():
        if not name.startswith("_") or name in _PROTOCOLS:
            yield name, value


def _assigned(function: Any) -> Iterator[str]:
    """Names of the attributes that a function sets."""
    if inspect.isfunction(function):
        steps = dis.get_instructions(function)
        yield from (step.argval for step in steps if step.opname == "STORE_ATTR")


def _describe(found: Any) -> Facts:
    """How a function, a method or a value is used."""
    if isinstance(found, Enum):
        return {"value": found.value}
    if not inspect.isroutine(found):
        return {}
    facts: Facts = {"call": _signature(found)}
    return facts | ({"awaited": True} if inspect.iscoroutinefunction(found) else {})


def _describe_class(found: Any, documented: dict[Any, str]) -> Facts:
    """What it is caught or passed as, how it is unpacked, and how it is made if users make it."""
    facts: Facts = {}
    if bases := [documented[base] for base in found.__mro__[1:] if base in documented]:
        facts["bases"] = bases
    if hasattr(found, "_fields"):
        facts["unpacks"] = list(found._fields)
    is_record = hasattr(found, "_fields") or hasattr(found, "__dataclass_fields__")
    # The fields of replicated classes are their own affair; stored_objects.py covers their state.
    is_replicated = found.__module__.startswith("quorate.objects.")
    if (is_record and not is_replicated) or found.__name__ in _MADE_BY_USERS:
        facts["call"] = _signature(found)
    return facts


def _signature(found: Any) -> str:
    """Parameters as ``def`` has them, without types, and with ``...`` for each default."""
    empty = inspect.Parameter.empty
    parameters = [
        parameter.replace(
            annotation=empty, default=empty if parameter.default is empty else Ellipsis
        )
        for parameter in inspect.signature(found).parameters.values()
    ]
    return str(inspect.Signature(parameters)).replace("Ellipsis", "...")


def _plugin() -> Iterator[tuple[str, Facts]]:
    parser, config = Mock(), Mock()
    pytest_plugin.pytest_addoption(parser)
    for call in parser.getgroup.return_value.addoption.call_args_list:
        yield call.args[0], {} if "action" in call.kwargs else {"takes_value": True}
    pytest_plugin.pytest_configure(config)
    for call in config.addinivalue_line.call_args_list:
        yield f"marker {call.args[1].partition('(')[0]}", {}
    for name in dir(pytest_plugin):
        if name.startswith("quorate_"):
            yield f"fixture {name}", {}


def _variables() -> Iterator[tuple[str, Facts]]:
    """Those of ``_VARIABLES`` that the sources still name."""
    files = Path(quorate.__file__).parent.rglob("*.py")
    sources = b"".join(file.read_bytes() for file in files)
    yield from ((name, {}) for name in _VARIABLES if f'"{name}"'.encode() in sources)


# ---- the command line ----------------------------------------------------------------------------


def _commands(command: click.Command, path: str) -> Iterator[tuple[str, Facts]]:
    """A command, its options, and its subcommands with theirs."""
    arguments = [found for found in command.params if isinstance(found, click.Argument)]
    options = [found for found in command.params if isinstance(found, click.Option)]
    is_open = any(found.nargs < 0 for found in arguments)
    fewest = sum(found.required for found in arguments)
    facts: Facts = {"arguments": [fewest, _ANY_NUMBER if is_open else len(arguments)]}
    if required := [found.opts[0] for found in options if found.required]:
        facts["required"] = required
    if codes := re.findall(r"^ +(\d+)  \w", command.help or "", re.MULTILINE):
        facts["exit_codes"] = codes
    yield path, facts
    for option in options:
        if not option.hidden:
            for name in (*option.opts, *option.secondary_opts):
                yield f"{path} {name}", _option(option)
    inner = SHELL_COMMANDS if path == "quorate shell" else {}
    if isinstance(command, click.Group):
        context = click.Context(command)
        found = {
            name: command.get_command(context, name) for name in command.list_commands(context)
        }
        inner = {name: subcommand for name, subcommand in found.items() if subcommand is not None}
    for name, subcommand in inner.items():
        yield from _commands(subcommand, f"{path} {name}")


def _option(option: click.Option) -> Facts:
    facts: Facts = {} if option.is_flag else {"takes_value": True}
    if isinstance(option.type, click.Choice):
        facts["words"] = list(option.type.choices)
    if option.envvar:
        facts["variable"] = option.envvar
    if isinstance(option.default, str | int) and not option.is_flag:
        facts |= _default(option.name or "", str(option.default))
    return facts


def _default(name: str, text: str) -> Facts:
    return {"default": text} if name in _RELIED_ON or not _QUANTITY.fullmatch(text) else {}


def _models() -> Iterator[tuple[str, Facts]]:
    model = ""
    table, _, _footer = CliRunner().invoke(cli, ["check", "--models"]).output.rpartition("\n\n")
    for line in table.splitlines():
        if line.startswith(" "):
            yield f"{model} {line.split()[0]}", {}
        else:
            model = line
            yield model, {}


def _faults() -> Iterator[tuple[str, Facts]]:
    listed = json.loads(CliRunner().invoke(cli, ["simulate", "faults", "--json"]).stdout)
    for name in (*listed["kinds"], *listed["plots"]):
        yield name, {}
    for name, action in listed["actions"].items():
        yield f"at TIME {name}", {"usage": action["usage"]}


# ---- settings ------------------------------------------------------------------------------------


def _settings() -> Iterator[tuple[str, Facts]]:
    """The options of ``quorate serve`` that can be given in both other ways."""
    serve = cli.get_command(click.Context(cli), "serve")
    assert serve is not None
    with TemporaryDirectory() as directory:
        file = Path(directory) / "quorate.toml"
        for option in serve.params:
            assert isinstance(option, click.Option)
            for name in option.opts:
                key = name.removeprefix("--").replace("-", "_")
                file.write_text(f'{key} = "?"')
                refusals = _refusal({}, file), _refusal({f"QUORATE_{key.upper()}": "?"}, None)
                if not any("not a setting" in refusal for refusal in refusals) and key != "config":
                    yield key, _setting(key, option.help or "", refusals[0])


def _setting(key: str, help_text: str, refusal: str) -> Facts:
    """Its default, as ``--help`` has it, and the words that are named when it is given nonsense."""
    facts: Facts = {}
    if known := re.search("choose one of (.*)", refusal):
        facts["words"] = known[1].split(", ")
    if default := re.search(r"\[default: (.*)\]$", help_text):
        facts |= _default(key, default[1])
    return facts


def _refusal(environ: dict[str, str], file: Path | None) -> str:
    """What is said against these settings."""
    try:
        load_settings({}, environ, file)
    except SettingsError as error:
        return str(error)
    return ""


# ---- pages ---------------------------------------------------------------------------------------


def _metric(name: str, kind: str, labels: str) -> Facts:
    """Its type and labels; an info metric has one series, so further labels do not split it."""
    if labels == "-":
        return {"type": kind}
    is_info = name.endswith("_info")
    return {"type": kind} | ({"fields": labels.split(", ")} if is_info else {"labels": labels})


def _spans() -> Iterator[tuple[str, Facts]]:
    for name, kind, _, _ in _table("reference/traces.md", "name"):
        yield f"{name}, {kind}", {}
    for names, _, _ in _table("reference/traces.md", "attribute"):
        yield from ((name, {}) for name in names.split("`, `"))


def _table(page: str, first_heading: str) -> Iterator[list[str]]:
    """Rows of the tables on a page that begin with this heading."""
    is_in = False
    for line in (DOCS / page).read_text(encoding="utf-8").splitlines():
        cells = [cell.strip(" `") for cell in line.strip("|").split(" | ")]
        if not line.startswith("|"):
            is_in = False
        elif cells[0] == first_heading:
            is_in = True
        elif is_in and not line.startswith("|---"):
            yield cells
