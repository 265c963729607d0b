"""A machine's data directory.

    machine.json       who it is; written once
    plan.json          what its agent remembers
    group-G-node-N/    the data directory of a replica
    restored-group-G/  an operator's offer: one member from which to bring back a lost group
    set-aside-*/       what may be the last copy of some data; only an operator deletes it

Invariant: it is used by one process, and only under the name, address and secret it was made with.
"""

import re
import secrets
import shutil
import threading
from contextlib import closing, suppress
from dataclasses import dataclass
from pathlib import Path
from time import monotonic
from typing import Final

from quorate.errors import QuorateError, RemoteProtocolError, StorageError, WrongDirectory
from quorate.machines.agent import Key, Memory
from quorate.machines.records import Machine, decode, encode
from quorate.node.machines.settings import MachineSettings
from quorate.platforms import sync_path
from quorate.storage.archive import ARCHIVE_NAME, archived_names
from quorate.storage.identity import Identity, load_identity, save_identity
from quorate.storage.read_only import ReadOnlyDisk
from quorate.storage.real_disk import LOCK_NAME, RealDisk, RealFolder, failing
from quorate.storage.space import SpaceGauge
from quorate.storage.whole_file import read_whole, replace_whole

_IDENTITY: Final = "machine.json"
_MEMORY: Final = "plan.json"
_TEMPORARY: Final = "machine.tmp"
_DELETED: Final = "deleted-"
_MEASURE_SECONDS: Final = 5.0
_REPLICA: Final = re.compile(r"group-(\d+)-node-(\d+)")
_OFFER: Final = re.compile(r"restored-group-([1-9][0-9]*)")


@dataclass(frozen=True, slots=True)
class _Identity:
    id: str
    name: str
    address: str
    secret: str  # its fingerprint


class MachineDirectory:
    """Locks the directory, and gives an empty one a new identity.

    Raises:
        WrongDirectory: it is in use, or not this machine's; the message says why.
        StorageError: the disk failed, or a file is damaged.
    """

    def __init__(self, settings: MachineSettings) -> None:
        self._path = path = settings.data
        names = [each.name for each in path.iterdir()] if path.is_dir() else []
        foreign = [name for name in names if name.endswith(".q") or _REPLICA.fullmatch(name)]
        if _IDENTITY not in names and (foreign or _MEMORY in names):
            raise WrongDirectory(
                f"{path} holds {[*foreign, _MEMORY][0]}, but no {_IDENTITY}: it is not a machine's "
                "directory, or not all of one. Keep it, and choose another --data; a node's data "
                "gets onto machines through a backup (docs/operations/machines.md)"
            )
        if _IDENTITY not in names and settings.values.get("empty_data") == "refuse":
            raise WrongDirectory(f"{path} is empty, and empty_data is refuse: is its disk mounted?")
        if _IDENTITY not in names and settings.values.get("empty_data") == "lost":
            raise WrongDirectory(
                "empty_data = lost is for `quorate serve`; machines have their own steps "
                "(docs/operations/machines.md#a-lost-group)"
            )
        self._disk = RealDisk(path)
        self._reserve_bytes: int = settings.values["disk_reserve_bytes"]
        self._gauge = SpaceGauge(self._reserve_bytes)
        self._archived_bytes, self._measure_at_seconds = 0, 0.0
        address, fingerprint = settings.address, settings.secret.fingerprint
        own = _Identity(secrets.token_hex(8), settings.name, str(address), fingerprint)
        if (stored := read_whole(self._disk, _IDENTITY)) is None:
            replace_whole(self._disk, _IDENTITY, _TEMPORARY, stored := encode(own))
        self.memory = read_whole(self._disk, _MEMORY)
        try:
            known = decode(_Identity, stored)
            decode(Memory, self.memory or b"{}")
        except RemoteProtocolError as error:
            raise StorageError(
                f"{_IDENTITY} or {_MEMORY} in {path} is damaged ({error}); if the groups have "
                "majorities without this machine, empty the directory"
            ) from None
        if reason := _mismatch(known, own):
            raise WrongDirectory(f"{path} {reason}")
        self.machine = Machine(known.id, settings.name, settings.zone, *address)
        for leftover in path.glob(f"{_DELETED}*"):
            _remove(leftover)

    def path_of(self, key: Key) -> Path:
        """A replica's data directory."""
        return self._path / f"group-{key.group}-node-{key.node}"

    def scratch(self) -> Path:
        """A new name for a directory that the next start removes."""
        return self._path / (_DELETED + secrets.token_hex(4))

    def save(self, memory: bytes) -> None:
        """Replace the agent's memory; durable on return."""
        replace_whole(self._disk, _MEMORY, _TEMPORARY, memory)

    def spare_bytes(self) -> int:
        """The free space above the nodes' reserve; 0 while they would find the disk full."""
        self._gauge.update(self._disk.free_bytes())
        if self._gauge.is_full:
            return 0
        return self._gauge.free_bytes - self._reserve_bytes + self._in_archives()

    def _in_archives(self) -> int:
        """The size of the replicas' log archives, which would give way to a new replica."""
        if monotonic() >= self._measure_at_seconds:
            self._archived_bytes, self._measure_at_seconds = 0, monotonic() + _MEASURE_SECONDS
            for key in self.directories():
                folder = RealFolder(self.path_of(key) / ARCHIVE_NAME)
                with suppress(StorageError):  # newest first, since the oldest may be dropped now
                    for name in reversed(archived_names(folder)):
                        self._archived_bytes += folder.size(name)
        return self._archived_bytes

    def directories(self) -> list[Key]:
        """The replicas that have a directory."""
        with failing("list", str(self._path)):
            found = [_REPLICA.fullmatch(each.name) for each in self._path.iterdir()]
        return [Key(int(each[1]), int(each[2])) for each in found if each]

    def has_data(self, key: Key) -> bool:
        """Whether a replica's directory holds anything but its lock."""
        return any(each.name != LOCK_NAME for each in self.path_of(key).glob("*"))

    def found(self, key: Key, founders: str, cluster_id: bytes) -> None:
        """Make a founder's directory, whole or not at all; durable on return."""
        scratch = self.scratch()
        try:
            with closing(RealDisk(scratch)) as disk:
                own = Identity(cluster_id, key.node, secrets.token_bytes(16), founding=founders)
                save_identity(disk, own)
            self.install(scratch, key)
        finally:
            shutil.rmtree(scratch, ignore_errors=True)

    def install(self, source: Path, key: Key) -> None:
        """Give a directory to a replica that has no data; durable on return."""
        with failing("rename", str(source)):
            shutil.rmtree(self.path_of(key), ignore_errors=True)  # it holds at most a lock
            sync_path(source.rename(self.path_of(key)).parent)

    def offer_path(self, group: int) -> Path:
        """Where an operator restores a group."""
        return self._path / f"restored-group-{group}"

    def offers(self) -> dict[int, Identity | None]:
        """By group; None for one that is unreadable, or not a whole and unused restored member."""
        found: dict[int, Identity | None] = {}
        for path in self._path.glob("restored-group-*"):
            if name := _OFFER.fullmatch(path.name):
                found[int(name[1])] = None
                with suppress(QuorateError, OSError):
                    own = load_identity(ReadOnlyDisk(path, may_be_used=True))
                    if own and own.is_transplanted and not own.is_founded:
                        found[int(name[1])] = own
        return found

    def set_aside(self, path: Path) -> Path:
        """Give a directory a name that the machine ignores; return that."""
        with failing("rename", str(path)):
            return path.rename(self._path / f"set-aside-{path.name}-{secrets.token_hex(4)}")

    def delete(self, key: Key) -> None:
        """Take a replica's directory away at once, and free its space in the background."""
        path = self.path_of(key)
        with failing("rename", str(path)):
            _remove(path.rename(self.scratch()))


def _remove(path: Path) -> None:
    threading.Thread(target=shutil.rmtree, args=(path, True), daemon=True).start()


def _mismatch(known: _Identity, own: _Identity) -> str:
    if known.name != own.name:
        return f"belongs to machine {known.name}, and this is {own.name}: check --name and --data"
    if known.secret != own.secret:
        return "was made with another secret, so for another namespace: check --secret-file"
    if known.address != own.address:
        return (
            f"was made for the address {known.address}, not {own.address}. Start it with the "
            "former (quorate up: with the former --base-port). For another address, add a new "
            "machine and drain this one"
        )
    return ""
