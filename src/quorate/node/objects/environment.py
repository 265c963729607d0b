"""The stamp ``code/environment``: the Python and the libraries that ran the calls in the log.

It has one line for each, such as ``Python 3.15`` or ``attrs 24.1.0``. Without the file, a node
takes the present ones for them.
"""

import sys
from collections.abc import Iterable
from functools import lru_cache
lazy from importlib import metadata

from quorate.storage.code_folder import ENVIRONMENT_NAME, CodeFolder

_PYTHON = "Python"


class Environment:
    """The stamp of one directory. Methods raise ``DiskFailed``.

    Args:
        folder: where it is.
        is_new: the directory has no log, so a stamp in it is that of another.

    Attributes:
        earlier: the lines that are not true any more, joined by commas.
    """

    def __init__(self, folder: CodeFolder, *, is_new: bool) -> None:
        self._folder = folder
        data = None if is_new else folder.read(ENVIRONMENT_NAME)
        lines = (data or b"").decode(errors="replace").splitlines()
        self._stamped = dict(line.strip().partition(" ")[::2] for line in lines if line.strip())
        self._present = {_PYTHON: _version_of(_PYTHON)}
        self.earlier = ", ".join(
            f"{name} {version}"
            for name, version in self._stamped.items()
            if _version_of(name) != version
        )

    def add(self, libraries: Iterable[str]) -> None:
        """Add the distributions of these top-level modules, before a call uses them."""
        for library in sorted(libraries):
            for name in _distributions().get(library, ()):
                self._present[name] = _version_of(name)
        self._write(self._present | self._stamped)

    def renew(self) -> None:
        """Stamp only what is present and in use."""
        self._stamped = {}
        self._write(self._present)

    def _write(self, versions: dict[str, str]) -> None:
        text = "".join(f"{name} {version}\n" for name, version in versions.items())
        self._folder.write(ENVIRONMENT_NAME, text.encode())


@lru_cache(maxsize=1)
def _distributions() -> dict[str, list[str]]:
    found = metadata.packages_distributions().items()
    return {library: sorted(filter(None, names)) for library, names in found}


def _version_of(name: str) -> str:
    if name == _PYTHON:
        return f"{sys.version_info.major}.{sys.version_info.minor}"
    try:
        return str(metadata.version(name))
    except metadata.PackageNotFoundError:
        return "none"
