"""Rules about how the code reads: docstrings, terms, honest tests, file modes."""

import ast
import itertools
import re

from acceptance import PREFIXES

from support.tidy.source import PURE_PACKAGES, Finding, Source

FUNCTIONS = (ast.FunctionDef, ast.AsyncFunctionDef)

UNFINISHED = re.compile(r"\b(TODO|FIXME|XXX|HACK|NotImplementedError|NotImplemented)\b")
PERSONAL = re.compile(
    r"(?<![\w.])/(home|Users|root|work|workspace|builds)/[\w.]|\.\./(?:\.\w|shared)"
)

PACKAGES_WITH_GLOSSARY = ("consensus", "replication", "storage")
AVOIDED_WORDS = {
    "config": "configuration (membership) or settings (options)",
    "cfg": "configuration or settings",
    "server": "node",
    "servers": "nodes or members",
    "master": "leader",
    "slave": "follower",
    "journal": "wal or log",
    "lsn": "index",
    "cmd": "command",
    "ts": "time_ms",
}
RAFT_WORDS = frozenset(["term", "terms", "voted", "appendentries", "requestvote"])
ENGINE_NEUTRAL = re.compile(
    r"src/quorate/(consensus/(engine|entry|registry)\.py|(replication|storage|testing)/"
    r"|lab/(simulation|campaigns|user_classes)/)"
)

LOADED_BY_CLIENTS = ("client", "actors", "merging", "objects", "protocol", "embedded")
ONLY_IN_NODES = ("src/quorate/objects/kept/", "src/quorate/objects/loading.py")
"""These import users' modules, which may take any time or fork themselves."""
IMPORTING = re.compile(r"\b(import_module|__import__)$")

ANNOTATIONS_AS_TEXT = (
    *("objects/blocking.py", "simulation/workloads/object_classes.py"),  # stored source
    *(f"consensus/study/{it}messages.py" for it in ("", "paxos/", "zab/")),  # their codec reads it
    "pytest_plugin.py",
)

SLEEP_ALLOWED = (
    "tests/released/4e41465d/programs/",  # users' programs, which poll real nodes
    "tests/process/",
    "tests/faults/",
    "tests/conformance/",
    *("tests/support/alone.py", "tests/support/harness.py", "tests/support/signals.py"),
)
VIRTUAL_LOOP_IMPORT = re.compile(
    r"(?m)^from (support\.virtual_time|simulation\.actors\.stage|\S+\.model\.event_loop) import"
)
"""In a module with such an import, ``asyncio.sleep`` takes virtual time."""
MISSPELT_ID = re.compile(rf"\b(?:{PREFIXES})(?:_| |\.)?0*[1-9][0-9]?\b(?!-)")


def unfinished(source: Source) -> list[Finding]:
    """What is merged is finished; what is missing is listed in README.md."""
    return [
        source.find(number, f"unfinished: {match.group()}")
        for number, line in enumerate(source.text.splitlines(), 1)
        if source.is_src and (match := UNFINISHED.search(line))
    ]


def late_imports(source: Source) -> list[Finding]:
    """In what a client program loads, a function imports only inside ``with late_import()``."""
    if source.package not in LOADED_BY_CLIENTS or source.path.startswith(ONLY_IN_NODES):
        return []
    found = []

    def visit(node: ast.AST, *, is_late: bool) -> None:
        if isinstance(node, ast.With) and "late_import()" in map(ast.unparse, node.items):
            return
        is_call = isinstance(node, ast.Call) and IMPORTING.search(ast.unparse(node.func))
        if is_late and (is_call or isinstance(node, (ast.Import, ast.ImportFrom))):
            found.append(source.find(node, "a fork may interrupt this import; use late_import()"))
        for child in ast.iter_child_nodes(node):
            visit(child, is_late=is_late or isinstance(node, (*FUNCTIONS, ast.Lambda)))

    visit(source.tree, is_late=False)
    return found


def future_imports(source: Source) -> list[Finding]:
    """Python defers annotations by itself; they are turned into text only where that is read."""
    if not source.is_src or source.path.removeprefix("src/quorate/") in ANNOTATIONS_AS_TEXT:
        return []
    return [
        source.find(node, "no import from __future__ is needed")
        for node in source.tree.body
        if isinstance(node, ast.ImportFrom) and node.module == "__future__"
    ]


def glossary(source: Source) -> list[Finding]:
    """Identifiers in the packages that decide and store use the terms of the glossaries."""
    if source.package not in PACKAGES_WITH_GLOSSARY and not ENGINE_NEUTRAL.match(source.path):
        return []
    found = []
    for node, name in _defined_names(source):
        words = [word.lower() for word in re.findall(r"[A-Z]+(?![a-z])|[A-Z]?[a-z]+", name)]
        pairs = [first + second for first, second in itertools.pairwise(words)]
        for part in words + pairs:
            if source.package in PACKAGES_WITH_GLOSSARY and part in AVOIDED_WORDS:
                found.append(source.find(node, f"{name}: say {AVOIDED_WORDS[part]}"))
            elif ENGINE_NEUTRAL.match(source.path) and part in RAFT_WORDS:
                found.append(source.find(node, f"{name}: {part} is Raft's; say epoch"))
    return found


def _defined_names(source: Source) -> list[tuple[ast.AST, str]]:
    found: list[tuple[ast.AST, str]] = []
    for node in source.nodes:
        if isinstance(node, (*FUNCTIONS, ast.ClassDef)):
            found.append((node, node.name))
        elif isinstance(node, ast.arg):
            found.append((node, node.arg))
        elif isinstance(node, ast.Name) and isinstance(node.ctx, ast.Store):
            found.append((node, node.id))
        elif isinstance(node, ast.Attribute) and isinstance(node.ctx, ast.Store):
            found.append((node, node.attr))
    return found


def test_sleeps(source: Source) -> list[Finding]:
    """Tests wait for what they mean, in virtual time; only real processes may take real time."""
    if not source.path.startswith("tests/") or source.path.startswith(SLEEP_ALLOWED):
        return []
    found = []
    for node in source.nodes if "sleep" in source.text else ():
        if isinstance(node, ast.ImportFrom) and node.module in ("time", "asyncio"):
            if any(alias.name == "sleep" for alias in node.names):
                found.append(source.find(node, "imports sleep"))
        elif isinstance(node, ast.Call) and isinstance(node.func, ast.Attribute):
            where = getattr(node.func.value, "id", "")
            zero = [getattr(argument, "value", None) for argument in node.args] == [0]
            is_free = where == "asyncio" and (zero or VIRTUAL_LOOP_IMPORT.search(source.text))
            if node.func.attr == "sleep" and where in ("time", "asyncio") and not is_free:
                found.append(source.find(node, f"{where}.sleep in a test"))
    return found


def test_claims(source: Source) -> list[Finding]:
    """Every test says in one sentence what it claims."""
    if not source.path.startswith("tests/"):
        return []
    return [
        source.find(node, f"{node.name} has no docstring: what does it claim?")
        for node in source.statements
        if isinstance(node, FUNCTIONS) and node.name.startswith("test_")
        if len(node.args.args) == 0 or node.args.args[0].arg != "source"
        if not ast.get_docstring(node)
    ]


def acceptance_ids(source: Source) -> list[Finding]:
    """Acceptance points are written ``RA-3`` in text and ``ra_3`` in names, so -k finds them."""
    if not source.path.startswith("tests/"):
        return []
    return [
        source.find(number, f"write {match.group()!r} as in RA-3")
        for number, line in enumerate(source.text.splitlines(), 1)
        if (match := MISSPELT_ID.search(line))
    ]


def personal_paths(path: str, text: str) -> list[Finding]:
    """Nothing depends on, or mentions, a directory of the machine it was written on."""
    return [
        Finding(path, number, f"path of somebody's machine: {match.group()}...")
        for number, line in enumerate(text.splitlines(), 1)
        if (match := PERSONAL.search(line))
    ]


def executable_bit(path: str, first_bytes: bytes, *, executable: bool) -> list[Finding]:
    """A script with ``#!`` can be run, and what can be run is a script with ``#!``."""
    has_shebang = first_bytes.startswith(b"#!")
    if has_shebang and not executable:
        return [Finding(path, 1, "starts with #! but is not executable")]
    if executable and not has_shebang:
        return [Finding(path, 1, "is executable but does not start with #!")]
    return []


assert set(PACKAGES_WITH_GLOSSARY) <= {*PURE_PACKAGES, "storage"}
