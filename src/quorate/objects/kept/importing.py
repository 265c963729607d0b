"""Imports the stored source files of a class as a private copy, isolated from current modules.

Its modules are in ``sys.modules`` under names of their own, where ``dataclasses``, ``typing`` and
``inspect`` look for them. Their import statements find each other, and everything else as usual.
Their code sees the ``__name__`` of the original. Their ``__file__`` is that of the original with a
suffix: it is in the same directory, and no file on disk is taken for its source.

The tree and the service know a shipped class by ``__module__``, and must treat a copy like the
original. So the private name of a shipped module begins with its original name, and its commands
and queries have exactly that name.
"""

import ast
import builtins
import importlib
import itertools
import linecache
import sys
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import Field
from functools import reduce
from importlib.machinery import ModuleSpec
from importlib.util import decode_source
from pathlib import Path
from types import FunctionType, ModuleType
from typing import Any, Final

from quorate.objects.declare import IS_QUERY
from quorate.objects.kept.constants import ConstantEncoder, constants_of, decoded
from quorate.objects.kept.needed import PUT_BACK, needed_parts, put_back_call
from quorate.objects.kept.statements import computed, definitions
from quorate.objects.own_files import (
    SHIPPED,
    OwnFile,
    absolute,
    code_of,
    fingerprint_of,
    is_shipped,
    with_parents,
)

_NUMBERS: Final = itertools.count(1)


class ConstantDiffers(Exception):
    """A constant of old code cannot be restored to its stored value; the message is its name."""


def import_class(
    qualname: str,
    files: Sequence[OwnFile],
    constants: Mapping[str, bytes] | None = None,
    *,
    is_program: bool,
    was_main: bool = False,
) -> Any:
    """Import a class from the first of these files; raises whatever their code raises.

    Args:
        qualname: the ``__qualname__`` of the class.
        files: the stored source files.
        constants: the stored values to restore; None accepts whatever the import computes.
        is_program: run only the statements that the class needs.
        was_main: the first file ran as ``__main__``; implies ``is_program``.

    Raises:
        ConstantDiffers: a constant cannot be restored.
    """
    name, is_whole = qualname.partition(".")[0], not (is_program or was_main)
    try:
        # First try without restoring constants: the import usually computes the same values.
        trees = {} if is_whole else needed_parts(files, name)
        return _Copy(qualname, files, constants, trees, was_main=was_main).load_class()
    except (Exception, SystemExit) as error:
        if not constants:
            raise
        first = error
    places = [(module, it) for module, _, it in (key.partition(":") for key in constants)]
    given = [(module, it) for module, it in places if it.isidentifier()]
    trees = needed_parts(files, name, given, is_whole=is_whole)
    for module, tree in trees.items():
        for owner, node in list(definitions(tree)):
            if isinstance(node, ast.ClassDef):
                for index, each in reversed(list(enumerate(node.body))):
                    if (key := (module, f"{owner}.{computed(each)}")) in places:
                        node.body.insert(index + 1, put_back_call(*key, each))
    try:
        return _Copy(qualname, files, constants, trees, was_main=was_main).load_class(given)
    except NameError:  # of a statement that was allowed to fail; the first error says why
        raise first from None


class _Module(ModuleType):
    """A module whose ``__name__`` is its private ``sys.modules`` key, except to its own code."""

    __slots__ = ("__quorate_copy__",)

    @property
    def __name__(self) -> str:  # type: ignore[override]
        return str(vars(self)["__spec__"].name)

    def __getattr__(self, name: str) -> Any:
        # Without this method, Python reads a module's globals directly, past the property.
        raise AttributeError(f"module {vars(self)['__name__']!r} has no attribute {name!r}")


class _Loader:
    """Supplies a module's stored source to ``linecache`` after that cache was cleared."""

    def __init__(self, text: bytes) -> None:
        self._text = text

    def get_source(self, _name: str) -> str:
        return decode_source(self._text)


class _OriginalName(ast.NodeTransformer):
    """Replaces reads of ``__name__`` in a syntax tree by the module's original name.

    During the import the global holds the private name, from which classes get ``__module__``.
    """

    def __init__(self, name: str) -> None:
        self._name = name

    def visit_Subscript(self, node: ast.Subscript) -> ast.AST:
        is_own_module = ast.unparse(node) == "sys.modules[__name__]"
        return node if is_own_module else self.generic_visit(node)

    def visit_Name(self, node: ast.Name) -> ast.expr:
        if node.id == "__name__" and isinstance(node.ctx, ast.Load):
            return ast.copy_location(ast.Constant(self._name), node)
        return node


def _name_methods(module: ModuleType, name: str) -> None:
    """Give the commands and queries that a module defines ``name`` as their ``__module__``."""
    classes = [each for each in vars(module).values() if isinstance(each, type)]
    for member in (each for cls in classes for each in vars(cls).values()):
        is_method = isinstance(member, FunctionType) and hasattr(member, IS_QUERY)
        if is_method and member.__module__ == module.__name__:
            member.__module__ = name


class _Copy:
    """Imports and holds the private modules of one stored version of a class."""

    def __init__(
        self,
        qualname: str,
        files: Sequence[OwnFile],
        constants: Mapping[str, bytes] | None,
        trees: Mapping[str, ast.Module],
        *,
        was_main: bool,
    ) -> None:
        self.qualname, self.constants, self._first = qualname, constants, files[0].name
        label = f"{fingerprint_of(qualname, files, {}):016x}"
        self._prefix = f"_kept{next(_NUMBERS)}_"
        self._files = {each.name: each._replace(path=f"{each.path}@{label}") for each in files}
        self._names = {name for each in files for name in with_parents(each.name)}
        self._main = files[0].name if was_main else ""
        self._trees = trees
        self._modules: dict[str, ModuleType] = {}
        self._builtins = {**vars(builtins), "__import__": self._import, PUT_BACK: self._put_back}
        # A lazy import would find the present module of that name in ``sys.modules``.
        self._builtins["__lazy_import__"] = lambda *arguments: self._import(*arguments[:5])
        self._values = ConstantEncoder({self._key(name): it for name, it in self._files.items()})

    def _key(self, name: str) -> str:
        """The private name of a module."""
        return f"{name}.{self._prefix}" if is_shipped(name) else self._prefix + name

    def load_class(self, given: Sequence[tuple[str, str]] = ()) -> Any:
        """Import the class, restore the globals in ``given``, and verify all its constants."""
        try:
            cls = self._attribute(self._first, self.qualname)
            for module, name in given:  # the program, or another module, may have set it
                self.load(module)
                self._put_back(module, name)
            present = constants_of(cls, code_of(cls)) if self.constants else {}
            for key, data in (self.constants or {}).items():
                if present.get(key) != data:
                    raise ConstantDiffers(key)
        except BaseException:
            self.forget()
            raise
        return cls

    def _attribute(self, module: str, qualname: str) -> Any:
        home = self.load(module) if module in self._files else importlib.import_module(module)
        return reduce(getattr, qualname.split("."), home)

    def _put_back(self, module: str, name: str) -> None:
        """Restore the stored value of a global, or of an attribute in the calling class body."""
        if self.constants is None or module not in self._modules:
            return
        data, (owner, _, last) = self.constants[f"{module}:{name}"], name.rpartition(".")
        scope = sys._getframe(1).f_locals if owner else vars(self._modules[module])  # noqa: SLF001
        if owner and isinstance(scope.get(last), Field):
            with suppress(Exception):
                scope[last].default = decoded(data, self._attribute)
        elif last not in scope or self._values.encoded(scope[last]) != data:
            with suppress(Exception):  # ``load_class`` names what still differs in the end
                scope[last] = decoded(data, self._attribute)

    def find(self, name: str) -> OwnFile | None:
        return self._files.get(name)

    def file_of(self, module: ModuleType) -> OwnFile | None:
        return self._values.files.get(module.__name__)

    def imported(self, file: OwnFile) -> ModuleType | None:
        return self._modules.get(file.name)

    def forget(self) -> None:
        for name in self._modules:
            sys.modules.pop(self._key(name), None)

    def load(self, name: str) -> ModuleType:
        """Import a module of this copy, and its parent packages first; return the module."""
        parent, _, last = name.rpartition(".")
        package = self.load(parent) if parent else None
        if name not in self._modules:
            module = self._modules[name] = sys.modules[self._key(name)] = self._create(name)
            try:
                if name in self._files:
                    self._execute(module, self._files[name])
            except BaseException:
                del self._modules[name], sys.modules[self._key(name)]
                raise
            if package is not None:
                setattr(package, last, module)
        return self._modules[name]

    def _create(self, name: str) -> Any:
        module: Any = _Module(self._key(name))
        module.__quorate_copy__ = self
        module.__spec__ = ModuleSpec(self._key(name), None)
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
        """Resolve an attribute of a package whose ``__init__.py`` is not among the stored files."""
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
        tree = self._trees.get(file.name) or ast.parse(file.text, file.path)
        code = compile(_OriginalName(name).visit(tree), file.path, "exec", dont_inherit=True)
        exec(code, vars(module))  # noqa: S102 - a text that the operator gave to this node
        vars(module)["__name__"] = name
        if is_shipped(name):
            _name_methods(module, name)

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
        """Whether a submodule that is not stored may be imported normally: quorate's, or binary."""
        if name.partition(".")[0] == "quorate":
            return True
        origin = getattr(sys.modules.get(name), "__file__", None) or ".py"
        return not origin.endswith(".py")
