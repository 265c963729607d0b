"""Imports a class with the shipped classes as an earlier release had them.

``released/VERSION/`` has the files of the shipped classes that the release changed; the
others are those of the releases before it. 0.2.0 has the same as ``7f81bcd``. The suffix ``.txt``
keeps formatters and importers away, since each byte is part of a fingerprint.

Invariant: a class is returned only if it has the fingerprint that was asked for.
"""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from functools import lru_cache
from pathlib import Path
from typing import Final, NamedTuple

from quorate import objects
from quorate.migration.level1.classes import fingerprints_of
from quorate.objects.classes import ObjectClass, register
from quorate.objects.kept.importing import import_class
from quorate.objects.own_files import OwnFile, is_shipped

_OBJECTS: Final = Path(objects.__file__).parent
FOLDER: Final = Path(__file__).parent / "released"


class Origin(NamedTuple):
    """A class that a node was given: the arguments of ``import_class``, in hashable form."""

    qualname: str
    files: tuple[OwnFile, ...]
    constants: tuple[tuple[str, bytes], ...]
    is_program: bool = False
    was_main: bool = False


def find_released(origin: Origin, fingerprint: int) -> ObjectClass | None:
    """The class with this fingerprint that the user's files and some release's make; else None."""
    shipped = [each for each in origin.files if is_shipped(each.name)]
    for release in _releases() if shipped else ():
        if any(release.get(each.name, each).text != each.text for each in shipped):
            own = [release.get(each.name, each) for each in origin.files]
            files = tuple(dict.fromkeys([*own, *release.values()]))
            for kind in _imported(origin._replace(files=files)):
                if fingerprint in (*kind.fingerprints(), *fingerprints_of(kind)):
                    return kind
    return None


def find_for_offered(
    offered: Sequence[ObjectClass], name: bytes, fingerprint: int
) -> ObjectClass | None:
    """Like ``find_released``, for a process that has classes but no data directory."""
    for kind in offered:
        if kind.name.encode() == name:
            constants = tuple(kind.code.constants.items())
            origin = Origin(kind.cls.__qualname__, kind.code.files, constants)
            return find_released(origin, fingerprint)
    return None


def _releases() -> Iterator[Mapping[str, OwnFile]]:
    """The files of each release by module, oldest first, with the paths of the present ones."""
    files: dict[str, OwnFile] = {}
    for folder in sorted(FOLDER.glob("*.*.*"), key=lambda it: [*map(int, it.name.split("."))]):
        for path in sorted(folder.rglob("*.py.txt")):
            place = path.relative_to(folder).with_suffix("")
            name = ".".join([objects.__name__, *place.with_suffix("").parts])
            text = path.read_bytes().replace(b"\r\n", b"\n")
            files[name] = OwnFile(name, str(_OBJECTS / place), text, is_package=False)
        yield dict(files)


@lru_cache(maxsize=1024)
def _imported(origin: Origin) -> tuple[ObjectClass, ...]:
    """The class with the constants that its import computes, then with the user's stored ones.

    Either may be right: a user's constant may follow from a shipped one, or be set by a program.
    """
    stored = {key: it for key, it in origin.constants if not is_shipped(key.partition(":")[0])}
    kinds: list[ObjectClass] = []
    with suppress(Exception, SystemExit):  # the user's files may need a later release
        kinds.append(_register(origin, None))
        computed = kinds[0].code.constants
        constants = {key: stored.get(key, it) for key, it in computed.items()}
        if constants != computed:
            kinds.append(_register(origin, constants))
    return tuple(kinds)


def _register(origin: Origin, constants: Mapping[str, bytes] | None) -> ObjectClass:
    def attempt(*, is_program: bool) -> ObjectClass:
        qualname, files, was_main = origin.qualname, origin.files, origin.was_main
        cls = import_class(qualname, files, constants, is_program=is_program, was_main=was_main)
        return register(cls, is_checked=False)

    if not origin.is_program:
        # The parts that the class does not need may fail, for instance when run twice.
        with suppress(Exception, SystemExit):
            return attempt(is_program=False)
    return attempt(is_program=True)
