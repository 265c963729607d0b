"""Keeps the code that a node offers, and gives the server the versions that its data needs.

Invariant: a node runs only texts that were given to it or that come with quorate; none comes from a
peer or a backup.
"""

import asyncio
import traceback
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from quorate import events
from quorate.errors import ClassMissing, DiskFailed
from quorate.late_imports import late_import
from quorate.node.objects.environment import Environment
from quorate.node.objects.versions import Version, Versions
from quorate.objects.own_files import OwnFile, is_shipped
from quorate.storage.code_folder import CodeFolder
lazy from quorate.objects.classes import ObjectClass, register
lazy from quorate.objects.kept.importing import ConstantDiffers, import_class
lazy from quorate.service.server import CoordinationServer

CHECK_SECONDS: Final = 0.25


class KeptClasses:
    """Imports kept versions when they are asked for, and writes nothing.

    Args:
        data: the data directory.
        is_program: this process is an application, whose modules must not run twice.
    """

    def __init__(self, data: Path, *, is_program: bool) -> None:
        self._folder = CodeFolder(data)
        self._versions = Versions(self._folder)
        self._is_program = is_program
        self._imported: dict[str, ObjectClass] = {}
        self._released: set[ObjectClass] = set()

    def find(self, name: bytes, fingerprint: int, is_level_1: bool = False) -> ObjectClass | None:
        """The kept class with this name and fingerprint, or the newest one that upgrades it.

        Failing that, a kept class is tried with the shipped classes of earlier releases. The
        offered classes are among the kept ones.

        Raises:
            ClassMissing: it is kept, but damaged or cannot be imported.
        """
        failure = None
        for file, version in self._importable(name):
            if fingerprint in version.fingerprints:
                try:
                    if file not in self._imported:
                        self._use(file, self._import(file, version))
                    return self._imported[file]
                except ClassMissing as error:  # another text may upgrade the same version
                    failure = failure or error
        for file, version in self._importable(name):
            found = self._import_level_1(file, version, fingerprint) if is_level_1 else None
            if found := found or self._import_released(file, version, fingerprint):
                return found
        if failure is not None:
            raise failure
        return None

    def _use(self, file: str, kind: ObjectClass) -> None:
        if file not in self._imported:
            self._imported[file] = kind
            self._note_use(kind, file, self._folder.path / file)

    def _importable(self, name: bytes) -> Iterator[tuple[str, Version]]:
        for file, kept_name in self._versions.listed().items():
            version = self._versions.read(file) if kept_name.encode() == name else None
            if version and "<" not in version.qualname:
                yield file, version

    def _import_level_1(self, file: str, version: Version, fingerprint: int) -> ObjectClass | None:
        """A version's file need not list its fingerprints of feature level 1."""
        with late_import():
            from quorate.migration.level1.classes import fingerprints_of  # noqa: PLC0415 - old data

        with suppress(ClassMissing):
            kind = self._imported.get(file) or self._import(file, version)
            if fingerprint in fingerprints_of(kind):
                self._use(file, kind)
                return kind
        return None

    def _import_released(self, file: str, version: Version, fingerprint: int) -> ObjectClass | None:
        if not any(is_shipped(module) for module, *_ in version.modules):
            return None
        with late_import():
            from quorate.migration import released_classes as released  # noqa: PLC0415 - old data

        origin = released.Origin(
            version.qualname,
            tuple(self._versions.texts(file, version) or ()),
            tuple(version.constants.items()),
            is_program=self._is_program or version.is_program,
            was_main=version.was_main,
        )
        kind = released.find_released(origin, fingerprint)
        if kind is not None and kind not in self._released:
            self._released.add(kind)
            self._note_use(kind, file, released.FOLDER)
        return kind

    def _note_use(self, kind: ObjectClass, file: str, place: Path) -> None:
        """Called when ``kind`` is first imported, for the version in ``file``, from ``place``."""

    def _import(self, file: str, version: Version) -> ObjectClass:
        needs = f"the cluster's data needs the class in {self._folder.path / file}"
        files = self._versions.texts(file, version)
        if files is None:
            raise ClassMissing(
                f"{needs}, but a file of it is damaged or missing. Copy the .py and .json files of "
                "that folder from another member, or start this node once with that code"
            )
        try:
            if not (self._is_program or version.is_program):
                # The parts that the class does not need may fail, for instance when run twice.
                with suppress(Exception, SystemExit):
                    return _register(version, files, is_program=False)
            return _register(version, files, is_program=True)
        except ConstantDiffers as error:
            raise ClassMissing(
                f"{needs}, but {error} has another value than it had, and the earlier one cannot "
                "be put back. Restore the file or variable that it comes from. To change it, "
                "first make it a module-level constant of plain data (docs/guides/objects.md#edits)"
            ) from error
        except (Exception, SystemExit) as error:
            frames = traceback.extract_tb(error.__traceback__)
            own = [each for each in frames if ".py@" in each.filename]
            place = f" ({own[-1].filename}:{own[-1].lineno})" if own else ""
            raise ClassMissing(
                f"{needs}, which cannot be imported: {type(error).__name__}: {error}{place}. "
                "Put back the library or file that it needs, or start this node once with that "
                "code (docs/guides/objects.md#edits)"
            ) from error


def _register(version: Version, files: list[OwnFile], *, is_program: bool) -> ObjectClass:
    cls = import_class(
        version.qualname, files, version.constants, is_program=is_program, was_main=version.was_main
    )
    return register(cls, is_checked=False)


class KeptCode(KeptClasses):
    """The folder ``code`` of a running node.

    Args:
        data: the data directory, locked.
        offered: stored now.
        is_program: as above.
        is_new: the directory has no log.
        keeps_all: no version is removed, because entries in the log archive may need it.

    Attributes:
        names: the classes that it has code for.
        earlier_environment: what the calls in the log ran under, if that has changed.

    Raises:
        DiskFailed: the code cannot be stored.
    """

    def __init__(
        self,
        data: Path,
        offered: Sequence[ObjectClass],
        *,
        is_program: bool,
        is_new: bool,
        keeps_all: bool = False,
    ) -> None:
        super().__init__(data, is_program=is_program)
        self._keeps_all = keeps_all
        self._environment = Environment(self._folder, is_new=is_new)
        self._environment.add({name for kind in offered for name in kind.code.libraries})
        for kind in offered:
            self._versions.keep(kind, is_program=is_program)
            for finding in kind.findings:
                events.CLASS_ADVICE.log(name=kind.name, finding=finding)
        self.names = tuple(sorted(set(self._versions.listed().values())))
        self.earlier_environment = self._environment.earlier
        self._timer: asyncio.TimerHandle | None = None

    def _note_use(self, kind: ObjectClass, file: str, place: Path) -> None:
        self._versions.mark_used(file)
        self._environment.add(kind.code.libraries)
        events.CLASS_KEPT.log(name=kind.name, file=place)

    def start(self, server: CoordinationServer) -> None:
        """Tidy the folder as soon as the server has asked for all that it needs."""
        self._timer = None
        if not self._tidy(server):
            self._timer = asyncio.get_running_loop().call_later(CHECK_SECONDS, self.start, server)

    def stop(self, server: CoordinationServer) -> None:
        """Try a last time."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
            self._tidy(server)

    def _tidy(self, server: CoordinationServer) -> bool:
        with suppress(DiskFailed):  # a full disk, for instance; nothing depends on it yet
            if self.earlier_environment and server.has_left_environment():
                self._environment.renew()
                self.earlier_environment = ""
            if not self.earlier_environment and server.is_serving():
                self._environment.renew()
                if not self._keeps_all:
                    self._versions.prune()
                return True
        return False
