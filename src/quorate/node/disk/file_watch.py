"""The file monitor: notices files that vanish under the node, and has them written again.

The check runs on the loop, once a second. The files are put back on the log's thread
(``storage/held_disk.py``), which persists nothing meanwhile.

Invariant: once a loss is noticed, no later write is acknowledged until every file is back.
"""

import threading
from collections.abc import Callable
from time import monotonic

from quorate.errors import DiskFailed
from quorate.events import FILES_NOT_SAVED, FILES_SAVED, FILES_VANISHED
from quorate.storage.code_folder import CODE_NAME, CodeFolder
from quorate.storage.held_disk import HeldDisk
from quorate.storage.store import Store

CHECK_SECONDS = 1.0
_NAMES_SHOWN = 5


class FileWatch:
    """Watches the files of an open store.

    Attributes:
        is_lost: files have vanished, and are not back yet.

    Raises:
        DiskFailed: a file cannot be opened.
    """

    def __init__(self, disk: HeldDisk, store: Store) -> None:
        disk.hold()
        self.is_lost = False
        self._disk = disk
        self._store = store
        self._code_folder = CodeFolder(disk.path.absolute())
        self._code: dict[str, bytes] = {}  # a few small texts
        self._code_changed_ns = 0
        self._due_seconds = 0.0
        self._stopped = threading.Event()

    def check(self, do_chore: Callable[[Callable[[], None]], None]) -> None:
        """Look for vanished files if that is due; call often, on the loop."""
        now = monotonic()
        if not self.is_lost and now >= self._due_seconds:
            self._due_seconds = now + CHECK_SECONDS
            if self._notice(wait=False):
                do_chore(self._save_patiently)

    def stop(self) -> None:
        """End the retries."""
        self._stopped.set()

    def check_finally(self) -> None:
        """Save what has vanished, after the log's thread has ended.

        Raises:
            DiskFailed: that failed.
        """
        if self.is_lost or self._notice(wait=True):
            self._save()

    def _notice(self, *, wait: bool) -> bool:
        names = self._disk.vanished(wait=wait)
        if self._is_code_gone():
            names.append(CODE_NAME)
        if names:
            self.is_lost = True
            more = f" and {len(names) - _NAMES_SHOWN} more" if len(names) > _NAMES_SHOWN else ""
            FILES_VANISHED.log(files=", ".join(names[:_NAMES_SHOWN]) + more, data=self._disk.path)
        return self.is_lost

    def _is_code_gone(self) -> bool:
        """Whether the folder of kept code has vanished; if not, remember what it holds."""
        folder = self._code_folder
        try:
            changed_ns = folder.path.stat().st_mtime_ns
            if changed_ns != self._code_changed_ns:
                found = {name: folder.read(name) for name in folder.names()}
                self._code |= {name: data for name, data in found.items() if data is not None}
                self._code_changed_ns = changed_ns
        except FileNotFoundError:
            return bool(self._code)
        except OSError, DiskFailed:  # the next check reads it again
            pass
        return False

    def _save_patiently(self) -> None:
        """Keep trying: with the process, the only copy would end."""
        reported = ""
        while True:
            try:
                self._save()
            except DiskFailed as error:
                if str(error) != reported:
                    reported = str(error)
                    FILES_NOT_SAVED.log(reason=reported)
                if self._stopped.wait(CHECK_SECONDS):
                    raise
            else:
                return

    def _save(self) -> None:
        try:
            for name in self._disk.vanished():
                if not self._store.forget_older_snapshot(name):  # somebody has made space
                    self._disk.put_back(name)
            self._store.reopen_log()
        except DiskFailed as error:
            raise DiskFailed(f"vanished files cannot be written again: {error}") from error
        if self._is_code_gone():
            for name, data in self._code.items():
                self._code_folder.write(name, data)
        self.is_lost = False
        FILES_SAVED.log()
