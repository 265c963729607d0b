"""The versions of classes in the folder ``code`` (``storage/code_folder.py``).

Invariants:
    * the texts of a version are durable before the file that lists them
    * a text is used only if the texts and constants of its version give that file's name
"""

import json
import os
import re
import time
from collections import Counter
from collections.abc import Mapping
from contextlib import suppress
from hashlib import blake2b
from typing import Final, NamedTuple

from quorate.objects.own_files import MAIN_NAMES, OwnFile, fingerprint_of
from quorate.storage.code_folder import CodeFolder
lazy from quorate.objects.classes import ObjectClass

VERSIONS_MAX: Final = 50

_VERSION: Final = re.compile(r"(.+)-[0-9a-f]{16}\.json")
_TEXT: Final = re.compile(r".+-[0-9a-f]{16}\.py")


class Version(NamedTuple):
    """The contents of a version's file.

    Attributes:
        qualname: of the class, which is in the first module.
        fingerprints: those under which a cluster may ask for it.
        modules: of each, its name, its original path, its file here, and whether it is a package.
        is_program: an embedded member has offered it, so importing it may start a program.
        was_main: the first module ran as ``__main__``.
        constants: the encoded values that the class names; in the file, in hexadecimal.
    """

    qualname: str
    fingerprints: list[int]
    modules: list[tuple[str, str, str, bool]]
    is_program: bool
    was_main: bool
    constants: Mapping[str, bytes]


def file_of(kind: ObjectClass) -> str:
    """The name of the file of this version."""
    return f"{kind.name}-{kind.code.fingerprint:016x}.json"


class Versions:
    """The kept versions of all classes, each named by its file. Methods raise ``DiskFailed``."""

    def __init__(self, folder: CodeFolder) -> None:
        self._folder = folder

    def listed(self) -> dict[str, str]:
        """The class of each version, the most recently used first."""
        found = {name: m[1] for name in self._folder.names() if (m := _VERSION.fullmatch(name))}
        return {name: found[name] for name in sorted(found, key=self._used_ns, reverse=True)}

    def _used_ns(self, file: str) -> int:
        return (self._folder.path / file).stat().st_mtime_ns

    def mark_used(self, file: str) -> None:
        """Make a version the most recently used, even if the clock was set back."""
        with suppress(OSError):
            now_ns = max(time.time_ns(), self._used_ns(next(iter(self.listed()))) + 1_000)
            os.utime(self._folder.path / file, ns=(now_ns, now_ns))

    def keep(self, kind: ObjectClass, *, is_program: bool) -> None:
        """Store a version durably, or repair it."""
        modules = []
        for each in kind.code.files:
            name = f"{each.name[-100:]}-{blake2b(each.text, digest_size=8).hexdigest()}.py"
            self._folder.write(name, each.text)
            modules.append((each.name, each.path, name, each.is_package))
        file, fingerprints = file_of(kind), kind.fingerprints()
        if (before := self.read(file)) is not None:
            # The log may have numbers that another release or environment has given this text.
            fingerprints = list(dict.fromkeys([*before.fingerprints, *fingerprints]))
            is_program |= before.is_program
        was_main = kind.cls.__module__ in MAIN_NAMES
        version = Version(
            kind.cls.__qualname__, fingerprints, modules, is_program, was_main, kind.code.constants
        )
        text = json.dumps(version._asdict(), indent=1, default=bytes.hex)
        self._folder.write(file, text.encode() + b"\n")
        self.mark_used(file)

    def read(self, file: str) -> Version | None:
        """A version; None if its file is missing or damaged."""
        try:
            fields = json.loads(self._folder.read(file) or b"")
            return Version(
                str(fields["qualname"]),
                [int(each) for each in fields["fingerprints"]],
                [(str(a), str(b), str(c), bool(d)) for a, b, c, d in fields["modules"]],
                bool(fields["is_program"]),
                bool(fields["was_main"]),
                {key: bytes.fromhex(it) for key, it in dict(fields.get("constants", {})).items()},
            )
        except ValueError, TypeError, KeyError:
            return None

    def texts(self, file: str, version: Version) -> list[OwnFile] | None:
        """The own files of a version; None if one is missing or damaged."""
        files = [
            OwnFile(name, path, self._folder.read(kept) or b"", is_package)
            for name, path, kept, is_package in version.modules
        ]
        fingerprint = fingerprint_of(version.qualname, files, version.constants)
        return files if file.endswith(f"-{fingerprint:016x}.json") else None

    def prune(self) -> None:
        """Remove all but the most recently used versions of each class, then unused texts."""
        counts: Counter[str] = Counter()
        used: set[str] = set()
        for file, name in self.listed().items():
            counts[name] += 1
            if counts[name] > VERSIONS_MAX:
                self._folder.remove(file)
            elif version := self.read(file):
                used.update(kept for _, _, kept, _ in version.modules)
        for file in self._folder.names():
            if _TEXT.fullmatch(file) and file not in used:
                self._folder.remove(file)
