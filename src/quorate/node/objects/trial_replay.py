"""Replays a log from below feature level 3 without writing, before a node opens its directory.

Such a log has the calls of users' classes. Two cases need the release that wrote it once more, and
that release may be unable to open the directory after this one has raised the level:

    * a call never returns. The node hangs here, after it has logged the advice
    * no seal covers the last calls, and the Python or a library has changed. Their results are in
      doubt until another member confirms them. So the node starts only once another voter runs,
      which has passed this trial too
"""

from collections.abc import Iterable, Iterator, Sequence
from contextlib import closing, suppress
from functools import partial
from pathlib import Path
from typing import Final

from quorate.cluster import steps
from quorate.cluster.founding import ask_founders
from quorate.cluster.peer_checks import early_hello
from quorate.cluster.steps import Task
from quorate.consensus.entry import ANY_INDEX
from quorate.errors import ClassMissing, StorageError, UsageError
from quorate.node.checks.object_watch import log_old_calls
from quorate.node.objects.kept_code import KeptClasses
from quorate.objects.host import Host
from quorate.recording.rewind import BEGINNING, Rewind, Until, base_of
from quorate.replication.log_state import LEVEL_MIN, LogState, notes_in
from quorate.replication.snapshots import split_header, split_withheld
from quorate.storage.history import History
from quorate.storage.identity import Identity
from quorate.storage.read_only import ReadOnlyDisk
from quorate.storage.record import Stamp
from quorate.storage.settings import StorageSettings
from quorate.storage.snapshot import SnapshotStore
from quorate.storage.snapshot_file import SnapshotFile, read_snapshot_file
from quorate.tree.tree import Tree
lazy from quorate.objects.classes import ObjectClass

WAIT_SECONDS: Final = 10
_PAUSE_SECONDS: Final = 0.2


def replay(
    data: Path, identity: Identity, offered: Sequence[ObjectClass], *, is_program: bool
) -> str:
    """Return the path of an object that another Python would leave in doubt; else ""."""
    host = Host(offered, KeptClasses(data, is_program=is_program).find)
    host.foreign_until_ms, host.on_old_calls = ANY_INDEX, log_old_calls
    # The start that follows reports damage and missing code, and repairs what it can.
    with suppress(StorageError, UsageError, ClassMissing):
        if _ends_below_level_3(ReadOnlyDisk(data, may_be_used=True), identity, host):
            return min(host.doubts, default=b"").decode()
    return ""


def _ends_below_level_3(disk: ReadOnlyDisk, identity: Identity, host: Host) -> bool:
    """Apply the whole log to the newest snapshot, unless either of them reaches level 3."""
    base = BEGINNING
    for _, _, name in SnapshotStore(disk, identity.files_id, StorageSettings()).candidates()[:1]:
        with closing(disk.open(name)) as file:
            found = read_snapshot_file(name, file, identity.files_id)
        base = base_of(name, found.meta, partial(_chunks, disk, name, found))
        if split_header(split_withheld(base.chunks())[1])[0].level >= LEVEL_MIN:
            return False
    stamp = Stamp(identity.files_id, identity.directory_id, identity.node_id)
    history = History(disk, None, stamp, lambda entry: entry.index)
    history.survey(base.meta.index)
    if history.is_withheld:
        return False
    state = LogState()
    for note in notes_in(history.entries(base.meta.index)):
        state.take(note)
        if state.level >= LEVEL_MIN:
            return False
    for _ in Rewind(base, history, Tree(host=host)).run(Until()):
        pass
    return True


def _chunks(disk: ReadOnlyDisk, name: str, snapshot: SnapshotFile) -> Iterator[bytes]:
    return snapshot.chunks(disk.open(name))


def await_another_voter(
    identity: Identity, address: str, others: Iterable[str], path: str, earlier: str
) -> Task[None]:
    """Return once a node of this cluster answers at one of the other addresses.

    Raises:
        ClassMissing: none does; the message has the steps for the operator.
    """
    own = yield from early_hello(identity, address)
    request = {"ask": "found", "step": "look", "node_id": identity.node_id}
    addresses = sorted(set(others) - {address})
    deadline = (yield from steps.now()) + WAIT_SECONDS
    while addresses and (yield from steps.now()) < deadline:
        for answer in (yield from ask_founders(addresses, own, request)):
            if (answer.get("state"), answer.get("cluster_id")) == ("begun", own.cluster_id):
                return
        yield from steps.sleep(_PAUSE_SECONDS)
    first = "If another member can start, start it first. Otherwise start" if addresses else "Start"
    raise ClassMissing(
        f"the commands of {path} first ran under {earlier}, and no member can confirm that they "
        f"give the same results now. The data is unchanged. {first} the cluster once with the "
        "release, Python and libraries that wrote it, and stop it with SIGTERM. To take the new "
        "results instead, delete code/environment in the data directory "
        "(docs/guides/objects.md#another-python)"
    )
