"""Finds and fingerprints the *own files* of a replicated class: the user's source that it uses.

They are the module of the class and whatever its import statements lead to, in the same top-level
package or under the same directory. The standard library and installed libraries are not own; nor
is quorate, except for the classes that it ships. Nothing is imported to find them.
"""

import ast
import importlib
import importlib.util
import pkgutil
import sys
import sysconfig
import types
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from functools import lru_cache
from hashlib import blake2b
from importlib.machinery import ModuleSpec, PathFinder, SourceFileLoader
from pathlib import Path
from types import CodeType, ModuleType
from typing import Any, Final, NamedTuple
from weakref import WeakKeyDictionary

from quorate.errors import InvalidClass
from quorate.late_imports import late_import

SHIPPED: Final = "quorate.objects.shipped"
MAIN_NAMES: Final = ("__main__", "__mp_main__")

_BLOCKING: Final = "quorate.objects.blocking"
_LIBRARY_FOLDERS: Final = frozenset({"site-packages", "dist-packages"})
_TEXTS: Final[WeakKeyDictionary[ModuleType, tuple[object, bytes]]] = WeakKeyDictionary()


class OwnFile(NamedTuple):
    """One source file of the user: its module name, its ``co_filename`` and its contents."""

    name: str
    path: str
    text: bytes
    is_package: bool


class Code(NamedTuple):
    """The user's source files that a replicated class depends on (its *own files*).

    Attributes:
        fingerprint: a 63-bit hash of the class's name and of the names and contents of the files.
        files: the file that defines the class, then the others sorted by name.
        texts: the contents of the files, by ``co_filename``.
        modules: the module of each file that has been imported.
        libraries: the top-level names that the files import from elsewhere.
        constants: the encoded values that the class names. Registration adds them, also to the
            fingerprint (``kept/constants.py``).
    """

    fingerprint: int
    files: tuple[OwnFile, ...]
    texts: Mapping[str, bytes]
    modules: tuple[ModuleType, ...]
    libraries: frozenset[str]
    constants: Mapping[str, bytes]


@lru_cache(maxsize=1024)
def code_of(cls: type) -> Code:
    """Collect and fingerprint the source files of the user that a class depends on.

    A class that was imported from a node's stored copy gets the fingerprint of its original.

    Raises:
        InvalidClass: the class has no source, or a lazy import that a stored copy cannot repeat.
    """
    module = sys.modules.get(cls.__module__) or ModuleType(cls.__module__)
    # A module from ``kept/importing.py`` refers to an object with the interface of ``_Project``.
    project = getattr(module, "__quorate_copy__", None) or _Project(module)
    first = project.file_of(module)
    if first is None:
        raise InvalidClass(
            f"the source of {cls.__name__} cannot be read, so it cannot be checked; "
            "define it in a .py file"
        )
    files, libraries = _closure(first, project.find)
    is_copy = not isinstance(project, _Project)
    if not is_copy:
        _refuse_lazy_imports(cls, files)
    modules: tuple[ModuleType, ...] = ()
    while True:  # a lazy import may bring in further files
        found = [module, *(project.imported(file) for file in files)]
        known, modules = modules, tuple(dict.fromkeys(each for each in found if each is not None))
        if is_copy or modules == known:
            break
        try:
            _finish_lazy_imports(modules, files)
        except ImportError as error:  # a stored copy, which imports at once, could not be loaded
            raise InvalidClass(
                f"{cls.__name__} cannot be replicated: a lazy import in its files fails: {error}; "
                "install that module, or import it inside the function that needs it"
            ) from error
    texts = {file.path: file.text for file in files}
    return Code(fingerprint_of(cls.__qualname__, files, {}), files, texts, modules, libraries, {})


def _refuse_lazy_imports(cls: type, files: tuple[OwnFile, ...]) -> None:
    """A stored copy imports its files at once, which fails if only laziness resolves a cycle."""
    names = {file.name for file in files if not is_shipped(file.name)}
    for file in files:
        if b"lazy" not in file.text:
            continue
        for node in _nodes(file.text):
            if getattr(node, "is_lazy", False) and any(
                not names.isdisjoint(with_parents(each))
                for each in _imported_by(node, file.name, is_package=file.is_package)
            ):
                raise InvalidClass(
                    f"{cls.__name__} cannot be replicated: {file.path}:{node.lineno} imports one "
                    "of your own modules lazily; remove `lazy` there"
                )


def _finish_lazy_imports(modules: Iterable[ModuleType], files: Iterable[OwnFile]) -> None:
    """The checks, the meter and the stored constants all read the modules' globals."""
    lazy = getattr(types, "LazyImportType", None)  # the playground has Python 3.14
    for module in modules:
        for name, value in list(vars(module).items()):
            if type(value) is lazy:
                with late_import():
                    vars(module)[name] = value.resolve()
    for file in files:  # ``import a.b`` resolves only ``a``
        if file.name in getattr(sys, "lazy_modules", ()):
            with late_import():
                importlib.import_module(file.name)


def fingerprint_of(qualname: str, files: Iterable[OwnFile], constants: Mapping[str, bytes]) -> int:
    """Return a 63-bit hash of a class's name, source files and encoded constants."""
    digest = blake2b(qualname.encode(), digest_size=8)
    for file in files:
        digest.update(f"\0{file.name} {len(file.text)}\0".encode() + file.text)
    for key, data in sorted(constants.items()):
        digest.update(f"\1{key} {len(data)}\0".encode() + data)
    return int.from_bytes(digest.digest()) >> 1


def _closure(
    first: OwnFile, find: Callable[[str], OwnFile | None]
) -> tuple[tuple[OwnFile, ...], frozenset[str]]:
    found: dict[str, OwnFile | None] = {first.name: first}
    files = [first]
    for file in files:  # grows meanwhile
        for imported in (file.name, *_imports(file.name, file.text, is_package=file.is_package)):
            for name in with_parents(imported):
                if name not in found:
                    found[name] = other = find(name)
                    files += [other] if other else []
    tops = {name.partition(".")[0] for name in found}
    own = {file.name.partition(".")[0] for file in files}
    libraries = frozenset(tops - own - sys.stdlib_module_names - {"quorate"})
    return (first, *sorted(files[1:])), libraries


def with_parents(name: str) -> Iterator[str]:
    """Yield a module name and its parents: ``a``, ``a.b`` and ``a.b.c`` for ``a.b.c``."""
    parts = name.split(".")
    return (".".join(parts[: count + 1]) for count in range(len(parts)))


def absolute(name: str, level: int, importer: str, *, is_package: bool) -> str:
    """The module that ``from <level dots><name> import`` means; empty if there is none."""
    if not level:
        return name
    parts = importer.split(".")
    kept = len(parts) + is_package - level
    return ".".join([*parts[:kept], *filter(None, [name])]) if kept > 0 else ""


@lru_cache(maxsize=4096)
def _imports(name: str, text: bytes, *, is_package: bool) -> frozenset[str]:
    """Every name in the import statements of a file that may be a module."""
    nodes, names = _nodes(text), set[str]()
    for node in nodes:
        names.update(_imported_by(node, name, is_package=is_package))
        if is_package and isinstance(node, ast.Assign) and _is_all(node.targets[0]):
            # ``import *`` imports the modules that it lists.
            listed = (each.value for each in ast.walk(node) if isinstance(each, ast.Constant))
            names.update(f"{name}.{each}" for each in listed if isinstance(each, str))
    if SHIPPED in names:
        names.update(f"{SHIPPED}.{each.attr}" for each in nodes if isinstance(each, ast.Attribute))
    return frozenset(names).union(*map(_shipped_homes, names))


def _nodes(text: bytes) -> list[Any]:
    try:
        return list(ast.walk(ast.parse(text)))
    except SyntaxError, ValueError:  # importing it fails, here as in a kept copy
        return []


def _imported_by(node: ast.AST, importer: str, *, is_package: bool) -> list[str]:
    if isinstance(node, ast.Import):
        return [alias.name for alias in node.names]
    if isinstance(node, ast.ImportFrom):
        base = absolute(node.module or "", node.level, importer, is_package=is_package)
        return [f"{base}.{alias.name}" for alias in node.names if base]
    return []


def _is_all(target: ast.expr) -> bool:
    return isinstance(target, ast.Name) and target.id == "__all__"


def _shipped_homes(name: str) -> list[str]:
    """Return the modules that define ``name``, if it is exported by ``objects.shipped``."""
    package, _, attribute = name.rpartition(".")
    if package != SHIPPED:
        return []
    with late_import():
        things = vars(importlib.import_module(SHIPPED)).items()
    return [it.__module__ for key, it in things if attribute in (key, "*") and isinstance(it, type)]


class _Project:
    """Finds the source files in the same project as a given module, without importing them."""

    def __init__(self, module: ModuleType) -> None:
        name = importable_name(module)
        self._top = name.partition(".")[0]
        path = Path(getattr(module, "__file__", None) or ".").resolve()
        depth = name.count(".") + hasattr(module, "__path__")
        self._root = path.parents[depth] if depth < len(path.parents) else None
        self._specs: dict[str, ModuleSpec | None] = {}

    def file_of(self, module: ModuleType) -> OwnFile | None:
        """Return a module's source file, cached so that later edits on disk are not seen."""
        path, spec = getattr(module, "__file__", None), getattr(module, "__spec__", None)
        known = _TEXTS.get(module)
        if known is None or known[0] is not spec:  # a reload makes a new spec
            text = _read(path, getattr(module, "__loader__", None))
            if text is None:
                return None
            known = _TEXTS[module] = (spec, text)
        return OwnFile(importable_name(module), str(path), known[1], hasattr(module, "__path__"))

    def imported(self, file: OwnFile) -> ModuleType | None:
        """The module of a file, if it is imported."""
        module = sys.modules.get(file.name)
        return module if getattr(module, "__file__", None) == file.path else None

    def find(self, name: str) -> OwnFile | None:
        """Return the source file of the module ``name``; None unless it is in this project."""
        if name.partition(".")[0] == "quorate" and not is_shipped(name):
            return None
        spec = self._spec(name)
        if spec is None:
            return None
        if (module := sys.modules.get(name)) is not None:
            file = self.file_of(module)
            return file and file._replace(name=name)
        text = _PINNED.read(name, spec)
        is_package = spec.submodule_search_locations is not None
        return None if text is None else OwnFile(name, str(spec.origin), text, is_package)

    def _spec(self, name: str) -> ModuleSpec | None:
        if name not in self._specs:
            self._specs[name] = self._search(name) if "." in name else self._search_top(name)
        return self._specs[name]

    def _search(self, name: str) -> ModuleSpec | None:
        parent = self._spec(name.rpartition(".")[0])
        portions: list[str] = []
        for folder in (parent and parent.submodule_search_locations) or ():
            finder = pkgutil.get_importer(folder)
            if spec := finder and finder.find_spec(name):
                if spec.loader is not None:
                    return spec
                portions += spec.submodule_search_locations or ()
        namespace = ModuleSpec(name, None)
        namespace.submodule_search_locations = portions
        return namespace if portions else None

    def _search_top(self, name: str) -> ModuleSpec | None:
        spec = None
        with suppress(ImportError, ValueError):
            spec = None if name in MAIN_NAMES else importlib.util.find_spec(name)
        if spec is None or name in (self._top, "quorate"):
            return spec
        places = spec.submodule_search_locations or [str(spec.origin)] * spec.has_location
        return spec if any(self._is_own(Path(each).resolve()) for each in places) else None

    def _is_own(self, place: Path) -> bool:
        """Whether another top-level module or package belongs to this project."""
        if self._top == "quorate" or self._root is None or not place.is_relative_to(self._root):
            return False
        if not _LIBRARY_FOLDERS.isdisjoint(place.parts):
            return False
        if place.is_relative_to(Path(sysconfig.get_path("stdlib")).resolve()):
            return False
        return place.name not in _installed_in(place.parent)


class _PinnedLoader(SourceFileLoader):
    """A loader that imports previously read source, even if the file has changed since."""

    def __init__(self, name: str, path: str, text: bytes) -> None:
        super().__init__(name, path)
        self.text = text

    def get_data(self, path: str) -> bytes:
        return self.text if path == self.path else super().get_data(path)

    def get_code(self, _name: str) -> CodeType:
        return compile(self.text, self.path, "exec", dont_inherit=True)


class _Pinned:
    """An import hook that makes lazy imports run the fingerprinted source, not a later edit."""

    def __init__(self) -> None:
        self._loaders: dict[str, dict[str | None, _PinnedLoader]] = {}

    def read(self, name: str, spec: ModuleSpec) -> bytes | None:
        text = _read(spec.origin, spec.loader)
        if text is None or not isinstance(spec.loader, SourceFileLoader):
            return text
        if self not in sys.meta_path:
            sys.meta_path.insert(sys.meta_path.index(PathFinder), self)
        loader = _PinnedLoader(name, spec.loader.path, text)
        return self._loaders.setdefault(name, {}).setdefault(spec.origin, loader).text

    def find_spec(self, name: str, path: Any, target: Any = None) -> ModuleSpec | None:
        is_first = name in self._loaders and target is None  # an explicit reload must see edits
        spec = PathFinder.find_spec(name, path) if is_first else None
        if spec is None or spec.origin not in self._loaders[name]:
            return None
        spec.loader = self._loaders[name][spec.origin]
        return spec


_PINNED: Final = _Pinned()


def is_shipped(name: str) -> bool:
    """Whether ``name`` is a module with replicated classes that come with quorate, or a copy."""
    return name == _BLOCKING or name.startswith((SHIPPED + ".", _BLOCKING + "."))


@lru_cache(maxsize=64)
def _installed_in(folder: Path) -> frozenset[str]:
    """Return the top-level names that ``pip install --target`` has put into a folder."""
    names: set[str] = set()
    for record in folder.glob("*.dist-info/RECORD"):
        with suppress(OSError):
            lines = record.read_text(errors="replace").splitlines()
            names.update(line.partition(",")[0].partition("/")[0] for line in lines)
    return frozenset(names)


def importable_name(module: ModuleType) -> str:
    """Return a module's importable name, even if it runs as ``__main__``."""
    if module.__name__ not in MAIN_NAMES:
        return module.__name__
    spec = getattr(module, "__spec__", None)
    return str(spec.name) if spec else Path(getattr(module, "__file__", None) or "").stem


def _read(path: str | None, loader: Any) -> bytes | None:
    """Read source from a file or an archive, converting CRLF to LF; None if there is none."""
    if not path or Path(path).suffix in (".pyc", ".so", ".pyd"):
        return None
    try:
        data = loader.get_data(path) if hasattr(loader, "get_data") else Path(path).read_bytes()
    except OSError:
        return None
    return bytes(data).replace(b"\r\n", b"\n")
