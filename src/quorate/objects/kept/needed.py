"""Cuts the files of a program down to the top-level statements that a class needs.

Those are the statements that bind or modify a global which the class reads, and transitively what
they read. A statement that starts or uses a node or client of quorate is never needed: it would run
the application. After it, a statement counts only if it is the first to bind its name.
"""

import ast
import builtins
import copy
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Sequence
from contextlib import suppress
from typing import Any, Final, TypeAlias

from quorate.objects.kept.statements import Access, Dotted, Statement, imported
from quorate.objects.own_files import OwnFile, is_shipped, with_parents

_Key: TypeAlias = tuple[str, str]
"""A module and one of its globals."""

PUT_BACK: Final = "__quorate_put_back__"

_STARTS: Final = frozenset({"member", "connect", "connect_sync"})
_START: Final = ("", "start")
_ELSE: Final = ast.Constant(None)  # tells the two branches of an ``if`` apart
_DEFINITIONS: Final = (ast.FunctionDef, ast.AsyncFunctionDef)


def needed_parts(
    files: Sequence[OwnFile], name: str, given: Collection[_Key] = (), *, is_whole: bool = False
) -> dict[str, ast.Module]:
    """Return, by module, only the statements needed to define the class ``name`` of ``files[0]``.

    The shipped classes are left out; they run whole.

    Args:
        files: the user's source files that the class depends on.
        name: the global name of the class.
        given: the globals with stored values. ``PUT_BACK`` restores each after its last write, and
            the statements that are needed only to compute them may fail.
        is_whole: nothing is cut, and nothing may fail.
    """
    files = [each for each in files if not is_shipped(each.name)]
    if not files:
        return {}
    graph = _Graph(files)
    needed = graph.needed((files[0].name, name))
    optional = set() if is_whole else needed - graph.essential(needed, given)
    runs, may_fail = {each.node for each in needed}, {each.node for each in optional}
    after, trees = graph.last_writers(given), {}
    for file in files:
        if (body := graph.bodies.get(file.name)) is not None:
            body = body if is_whole else graph.cut(file, body, runs)
            trees[file.name] = ast.Module(_putting_back(body, after, may_fail), [])
    return trees


def put_back_call(module: str, name: str, place: ast.stmt) -> ast.stmt:
    """Build a statement, at the line of ``place``, that restores a constant's stored value."""
    call = ast.parse(f"{PUT_BACK}({module!r}, {name!r})")
    return ast.increment_lineno(call, place.lineno - 1).body[0]


def _putting_back(
    body: list[ast.stmt], after: dict[ast.stmt, list[_Key]], may_fail: set[ast.stmt]
) -> list[ast.stmt]:
    result: list[ast.stmt] = []
    for node in body:
        if isinstance(node, ast.If):
            node.body = _putting_back(node.body, after, may_fail)
            node.orelse = _putting_back(node.orelse, after, may_fail)
        result.append(node)
        if node in may_fail:
            guard: Any = ast.parse("try: pass\nexcept (Exception, SystemExit): pass").body[0]
            guard.body, result[-1] = [node], guard
        result += [put_back_call(*key, node) for key in after.get(node, ())]
    return result


def _flatten(
    file: OwnFile, body: list[ast.stmt], conditions: tuple[ast.expr, ...]
) -> Iterator[Statement]:
    """Yield a body's statements, entering ``if`` blocks; split multi-name imports in place."""
    body[:] = [each for node in body for each in _split(node)]
    for node in body:
        if isinstance(node, ast.If):
            yield from _flatten(file, node.body, (*conditions, node.test))
            yield from _flatten(file, node.orelse, (*conditions, node.test, _ELSE))
        else:
            yield Statement(file, node, conditions)


def _has_class(node: ast.stmt) -> bool:
    return any(isinstance(each, ast.ClassDef) for each in ast.walk(node))


def _split(node: ast.stmt) -> Iterator[ast.stmt]:
    if not isinstance(node, (ast.Import, ast.ImportFrom)):
        yield node
        return
    for alias in node.names:
        single = copy.copy(node)
        single.names = [alias]
        yield single


class _Graph:
    """The dependency graph of top-level statements, through the globals they read and write."""

    def __init__(self, files: Sequence[OwnFile]) -> None:
        self.bodies: dict[str, list[ast.stmt]] = {}
        self._all: list[Statement] = []
        for file in files:
            with suppress(SyntaxError, ValueError):  # raised again if the file is imported
                self.bodies[file.name] = ast.parse(file.text, file.path).body
                self._all += _flatten(file, self.bodies[file.name], ())
        self._modules = {name for file in files for name in with_parents(file.name)}
        self._order = {each: number for number, each in enumerate(self._all)}
        self._binders: defaultdict[_Key, list[Statement]] = defaultdict(list)
        self._aliases: defaultdict[_Key, list[Dotted]] = defaultdict(list)
        for each in self._all:
            for name in each.binds:
                self._binders[each.file.name, name].append(each)
            for name, target in each.aliases:
                self._aliases[each.file.name, name].append(target)
        self._changing_methods = {name for each in self._all for name in each.changing_methods}
        self._resolved: dict[tuple[str, Dotted], frozenset[_Key]] = {}
        self._writers: defaultdict[_Key, list[Statement]] = defaultdict(list)
        self._find_writers(self._program())

    # ---- names ---------------------------------------------------------------------------------

    def _keys(self, statement: Statement, names: Iterable[Dotted]) -> set[_Key]:
        return {key for name in names for key in self._resolve(statement.file.name, name)}

    def _resolve(self, module: str, name: Dotted) -> frozenset[_Key]:
        """Return every global that a dotted name passes through, following imports."""
        if (module, name) not in self._resolved:
            found: set[_Key] = set()
            steps = [(module, name)]
            for step in steps:  # grows meanwhile
                for each in self._follow(*step, found):
                    # A module may import its own name from itself, which would never end.
                    if each not in steps and len(each[1]) <= len(name) + 16:
                        steps.append(each)
            self._resolved[module, name] = frozenset(found)
        return self._resolved[module, name]

    def _follow(self, module: str, name: Dotted, found: set[_Key]) -> Iterator[tuple[str, Dotted]]:
        if not name:  # the module as a value
            found.update(key for key in self._binders if key[0] == module)
        elif not name[0]:
            if name[1] == "quorate" and not _STARTS.isdisjoint(name):
                found.add(_START)
            elif name[1] in self._modules:
                yield name[1], name[2:]
        else:
            found.update(((module, name[0]), (module, "*")))
            if f"{module}.{name[0]}" in self._modules:
                yield f"{module}.{name[0]}", name[1:]
            for target in self._aliases.get((module, name[0]), ()):
                yield module, (*target, *name[1:])
            for target in self._aliases.get((module, "*"), ()):
                yield module, (*target, *name)

    def _defined(self, keys: Iterable[_Key]) -> list[Statement]:
        """Return the statements, other than imports, that bind these globals."""
        return [each for key in keys for each in self._binders.get(key, ()) if not each.aliases]

    # ---- statements ----------------------------------------------------------------------------

    def _program(self) -> set[Statement]:
        """Return the statements that start or use an embedded node or a client of quorate."""
        program: set[Statement] = set()
        keys, count = {_START}, 0
        while count != len(keys):
            count = len(keys)
            for each in self._all:
                bound = [(each.file.name, name) for name in each.binds]
                if not keys.isdisjoint(self._keys(each, each.now.reads)):
                    program.add(each)
                    keys.update(key for key in bound if self._binders[key][0] is each)
                elif isinstance(each.node, _DEFINITIONS) and keys & self._keys(
                    each, each.later.reads
                ):
                    keys.update(bound)
        return program

    def _find_writers(self, program: set[Statement]) -> None:
        started: set[str] = set()
        for each in self._all:
            module = each.file.name
            if each in program:
                if not isinstance(each.node, _DEFINITIONS):
                    started.add(module)
                continue
            keys = {(module, name) for name in each.binds}
            if module in started:
                keys = {key for key in keys if self._binders[key][0] is each}
            else:
                keys |= self._mutated(each)
            for key in keys:
                self._writers[key].append(each)

    def _mutated(self, statement: Statement) -> set[_Key]:
        """The globals that a statement changes, itself or through the functions that it calls."""
        keys = self._changed(statement, statement.now)
        if any(name[0] in statement.binds for name in statement.now.changes):
            keys |= self._keys(statement, statement.now.reads)  # such as the rows of a table
        called = self._defined(self._keys(statement, statement.now.calls))
        for each in called:  # grows meanwhile
            keys |= self._changed(each, each.later)
            further = self._defined(self._keys(each, each.later.calls | each.now.calls))
            called += [other for other in dict.fromkeys(further) if other not in called]
        return set(filter(self._is_value, keys))

    def _is_value(self, key: _Key) -> bool:
        """Whether a global is defined by the user's code, and not an import, module or built-in."""
        if key in self._binders:
            return bool(self._defined([key]))
        return (
            key[1] != "*" and not hasattr(builtins, key[1]) and ".".join(key) not in self._modules
        )

    def _changed(self, statement: Statement, access: Access) -> set[_Key]:
        names = set(access.changes)
        names.update(name for name, method in access.methods if method in self._changing_methods)
        for function, name in access.passes:
            callees = self._defined(self._keys(statement, [function]))
            if any(isinstance(c.node, _DEFINITIONS) and c.later.changes_local for c in callees):
                names.add(name)
        return self._keys(statement, names)

    def needed(self, first: _Key) -> set[Statement]:
        """Return the statements that must run, transitively, to define the global ``first``."""
        return self._closure(list(self._writers[first]), set())

    def essential(self, needed: set[Statement], given: Collection[_Key]) -> set[Statement]:
        """Return the statements still needed if ``given`` globals are restored, not computed."""
        keys = {key for module, name in given for key in self._resolve(module, (name,))}
        classes = [it for it in needed if not it.aliases and _has_class(it.node)]
        if not (given and classes):
            return needed
        return self._closure(classes, {key for key in keys if key[1] != "*"})

    def last_writers(self, given: Collection[_Key]) -> dict[ast.stmt, list[_Key]]:
        """Map statements to the ``given`` globals that they write last in their ``if`` branch."""
        after = defaultdict(list)
        for key in given:
            writers = [*self._writers.get((key[0], "*"), ()), *self._writers.get(key, ())]
            writers.sort(key=self._order.__getitem__)
            for each in {(it.file.name, it.conditions): it for it in writers}.values():
                after[each.node].append(key)
        return after

    def _closure(self, pending: list[Statement], given: set[_Key]) -> set[Statement]:
        found = set(pending)
        while pending:
            user = pending.pop()
            module, later = user.file.name, self._keys(user, user.later.reads)
            targets = [target for name, target in user.aliases if name != "*" and len(target) > 2]
            now = self._keys(user, user.now.reads) | {
                key for target in targets for key in self._imported(module, target)
            }
            for key in (now | later) - given:
                for each in self._writers.get(key, ()):
                    is_after = each.file is user.file and self._order[each] > self._order[user]
                    # A later mutation affects a value that was already read; a rebinding does not.
                    is_idle = is_after and key not in later and key[1] in each.binds
                    if each not in found and not (is_idle and type(each.node) is not ast.AugAssign):
                        found.add(each)
                        pending.append(each)
        return found

    def _imported(self, module: str, target: Dotted) -> frozenset[_Key]:
        """Return the globals that must exist for an import of ``target``; none for a module."""
        is_module = ".".join(target[1:]) in self._modules
        return frozenset() if is_module else self._resolve(module, target)

    def cut(self, file: OwnFile, body: list[ast.stmt], needed: set[ast.stmt]) -> list[ast.stmt]:
        """Reduce a body to the ``needed`` statements, keeping the ``if`` blocks around them."""
        kept: list[ast.stmt] = []
        is_top = body is self.bodies[file.name]
        for node in body:
            if isinstance(node, ast.If):
                then, otherwise = (
                    self.cut(file, each, needed) for each in (node.body, node.orelse)
                )
                if then or otherwise:
                    node.body, node.orelse = (
                        then or [ast.copy_location(ast.Pass(), node)],
                        otherwise,
                    )
                    kept.append(node)
            elif node in needed or getattr(node, "module", "") == "__future__":
                kept.append(node)
            elif is_top and isinstance(node, (ast.Import, ast.ImportFrom)):
                kept += self._bare_import(file, node)
        return kept

    def _bare_import(self, file: OwnFile, node: ast.Import | ast.ImportFrom) -> list[ast.stmt]:
        """Replace an unused import of a user's module by one that runs it but binds no name."""
        ((_, target),) = imported(file, node)
        whole = node.names[0].name if isinstance(node, ast.Import) else ".".join(target[1:])
        own = [name for name in with_parents(whole) if name in self.bodies]
        bare = ast.parse(f"__import__({own[-1]!r})" if own else "")
        return ast.increment_lineno(bare, node.lineno - 1).body
