"""A private copy of the own files of a class.

Its modules are in ``sys.modules`` under names of their own, where ``dataclasses``, ``typing`` and
``inspect`` look for them. Their import statements find each other, and everything else as usual.
Their code sees the ``__name__`` of the original. Their ``__file__`` is that of the original with a
suffix: it is in the same directory, and no file on disk is taken for its source.
"""

from __future__ import annotations

import ast
import builtins
import importlib
import itertools
import linecache
import sys
from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import reduce
from importlib.machinery import ModuleSpec
from importlib.util import decode_source
from pathlib import Path
from types import ModuleType
from typing import Any, Final

from quorate.objects.kept.needed import needed_parts
from quorate.objects.own_files import SHIPPED, OwnFile, absolute, fingerprint_of, with_parents

_NUMBERS: Final = itertools.count(1)


def import_class(
    qualname: str, files: Sequence[OwnFile], *, is_program: bool, was_main: bool = False
) -> Any:
    """Import a class from the first of these files; raises whatever their code raises.

    Args:
        qualname: of the class.
        files: its own files.
        is_program: run only the statements that the class needs.
        was_main: the first file ran as ``__main__``; implies ``is_program``.
    """
    trees = None
    if is_program or was_main:
        trees = needed_parts(files, qualname.partition(".")[0])
    copy = _Copy(files, f"{fingerprint_of(qualname, files):016x}", trees, was_main=was_main)
    try:
        return reduce(getattr, qualname.split("."), copy.load(files[0].name))
    except BaseException:
        copy.forget()
        raise


class _Module(ModuleType):
    """Its attribute ``__name__`` is its key in ``sys.modules``; its global is the original's."""

    __slots__ = ("__quorate_copy__",)

    @property
    def __name__(self) -> str:  # type: ignore[override]
        return str(vars(self)["__spec__"].name)


class _Loader:
    """Gives ``linecache`` the text again, if it was cleared."""

    def __init__(self, text: bytes) -> None:
        self._text = text

    def get_source(self, _name: str) -> str:
        return decode_source(self._text)


class _OriginalName(ast.NodeTransformer):
    """While a module is imported, its global ``__name__`` labels its classes and functions."""

    def __init__(self, name: str) -> None:
        self._name = name

    def visit_Subscript(self, node: ast.Subscript) -> ast.AST:
        is_own_module = ast.unparse(node) == "sys.modules[__name__]"
        return node if is_own_module else self.generic_visit(node)

    def visit_Name(self, node: ast.Name) -> ast.expr:
        if node.id == "__name__" and isinstance(node.ctx, ast.Load):
            return ast.copy_location(ast.Constant(self._name), node)
        return node


class _Copy:
    """The modules of one kept version. ``code_of`` asks it for their files."""

    def __init__(
        self,
        files: Sequence[OwnFile],
        label: str,
        trees: Mapping[str, ast.Module] | None,
        *,
        was_main: bool,
    ) -> None:
        self._prefix = f"_kept{next(_NUMBERS)}_"
        self._files = {each.name: each._replace(path=f"{each.path}@{label}") for each in files}
        self._names = {name for each in files for name in with_parents(each.name)}
        self._main = files[0].name if was_main else ""
        self._trees = trees
        self._modules: dict[str, ModuleType] = {}
        self._builtins = {**vars(builtins), "__import__": self._import}

    def find(self, name: str) -> OwnFile | None:
        return self._files.get(name)

    def file_of(self, module: ModuleType) -> OwnFile | None:
        return self.find(module.__name__.removeprefix(self._prefix))

    def imported(self, file: OwnFile) -> ModuleType | None:
        return self._modules.get(file.name)

    def forget(self) -> None:
        for name in self._modules:
            sys.modules.pop(self._prefix + name, None)

    def load(self, name: str) -> ModuleType:
        """The module of this name, after its parents."""
        parent, _, last = name.rpartition(".")
        package = self.load(parent) if parent else None
        if name not in self._modules:
            module = self._modules[name] = sys.modules[self._prefix + name] = self._create(name)
            try:
                if name in self._files:
                    self._execute(module, self._files[name])
            except BaseException:
                del self._modules[name], sys.modules[self._prefix + name]
                raise
            if package is not None:
                setattr(package, last, module)
        return self._modules[name]

    def _create(self, name: str) -> Any:
        module: Any = _Module(self._prefix + name)
        module.__quorate_copy__ = self
        module.__spec__ = ModuleSpec(self._prefix + name, None)
        file = self._files.get(name)
        if file is None:  # a namespace package, or one of quorate
            module.__path__ = []
            module.__getattr__ = lambda attribute: self._inherited(name, attribute)
            return module
        module.__file__, module.__builtins__ = file.path, self._builtins
        module.__loader__ = module.__spec__.loader = _Loader(file.text)
        module.__package__ = name if file.is_package else name.rpartition(".")[0]
        if file.is_package:
            module.__path__ = [str(Path(file.path).parent)]
        return module

    def _inherited(self, package: str, attribute: str) -> Any:
        """An attribute of a package whose own file is not in the copy."""
        if f"{package}.{attribute}" in self._names:
            return self.load(f"{package}.{attribute}")
        if package == SHIPPED and not attribute.startswith("_"):
            for name in self._files:
                if name.startswith(SHIPPED) and attribute in vars(home := self.load(name)):
                    return getattr(home, attribute)
        if package.partition(".")[0] == "quorate" and attribute != "__file__":
            return getattr(importlib.import_module(package), attribute)
        raise AttributeError(f"module {package!r} has no attribute {attribute!r}")

    def _execute(self, module: ModuleType, file: OwnFile) -> None:
        lines = decode_source(file.text).split("\n")
        entry = (len(file.text), None, [f"{line}\n" for line in lines], file.path)
        linecache.cache[file.path] = entry
        name = "__main__" if file.name == self._main else file.name
        tree = (self._trees or {}).get(file.name) or ast.parse(file.text, file.path)
        code = compile(_OriginalName(name).visit(tree), file.path, "exec", dont_inherit=True)
        exec(code, vars(module))  # noqa: S102 - a text that the operator gave to this node
        vars(module)["__name__"] = name

    def _import(
        self,
        name: str,
        namespace: Any = None,
        _locals: Any = None,
        fromlist: Sequence[str] | None = (),
        level: int = 0,
    ) -> ModuleType:
        if level:
            package = namespace["__package__"]
            name = absolute(name, level, package, is_package=True) if package else ""
            if not name:
                raise ImportError("attempted relative import beyond top-level package")
        inside = [each for each in with_parents(name) if each in self._names]
        if not inside:
            return builtins.__import__(name, None, None, fromlist or ())
        module = self.load(inside[-1])
        if inside[-1] != name:
            if not self._may_be_outside(name):
                raise ModuleNotFoundError(f"No module named {name!r}", name=name)
            outside = importlib.import_module(name)
            if fromlist:
                return outside
            following = name.split(".")[len(inside)]
            setattr(module, following, sys.modules[f"{inside[-1]}.{following}"])
        if not fromlist:
            return self._modules[inside[0]]
        for each in getattr(module, "__all__", ()) if "*" in fromlist else fromlist:
            if each not in vars(module):
                self._import_member(module, name, each)
        return module

    def _import_member(self, package: ModuleType, name: str, member: str) -> None:
        whole = f"{name}.{member}"
        if whole in self._names:
            self.load(whole)
        elif self._may_be_outside(whole) and not hasattr(package, member):
            with suppress(ModuleNotFoundError):  # the import statement has the better error
                setattr(package, member, importlib.import_module(whole))

    def _may_be_outside(self, name: str) -> bool:
        """Whether a module below a package of the copy is no own file: of quorate, or compiled."""
        if name.partition(".")[0] == "quorate":
            return True
        origin = getattr(sys.modules.get(name), "__file__", None) or ".py"
        return not origin.endswith(".py")
