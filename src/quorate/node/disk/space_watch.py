"""The free space monitor: notifies the server when the disk becomes full or has space again.

Polled ten times a second. The policy is in ``storage/space.py`` and ``consensus/raft/space.py``.
"""

from collections.abc import Callable

from quorate.errors import DiskFailed
from quorate.events import DISK_FULL, DISK_HAS_SPACE
from quorate.storage.space import SpaceGauge


class SpaceWatch:
    """Watches the space of one disk.

    Args:
        free_bytes: asks the operating system; ``Store.free_bytes``.
        reserve_bytes: less than this is full.
        changed: told whether the disk is full now, when that changes.
        failed: called with the error if free space cannot be read.
    """

    def __init__(
        self,
        free_bytes: Callable[[], int],
        reserve_bytes: int,
        changed: Callable[[bool], None],
        failed: Callable[[BaseException], None],
    ) -> None:
        self._free_bytes = free_bytes
        self._reserve_bytes = reserve_bytes
        self._changed = changed
        self._failed = failed
        self._gauge = SpaceGauge(reserve_bytes)

    @property
    def is_full(self) -> bool:
        """Whether the disk was full at the last check."""
        return self._gauge.is_full

    def check(self) -> None:
        """Check free space; call on the loop."""
        gauge = self._gauge
        try:
            free = self._free_bytes()
        except DiskFailed as error:
            self._failed(error)
            return
        if not gauge.update(free):
            return
        if gauge.is_full:
            DISK_FULL.log(free_bytes=free, reserve_bytes=self._reserve_bytes)
        else:
            DISK_HAS_SPACE.log(free_bytes=free)
        self._changed(gauge.is_full)
