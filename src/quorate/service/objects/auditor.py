"""Proposes the steps of audits (``tree/objects/audits.py``), from the hashes that members report.

    to the leader   ~4 | zxid of the mark | a hash for each of its objects
    to the leader   ~5 | paths that the sender doubts, separated by zero bytes
    to all          ~6 | for each frozen object: zxid of the freeze | hashes of path, object, state
    to the leader   ~7 | paths of calls that no seal has confirmed for long, likewise separated

Numbers have 64 bits. This is soft state: a lost report delays a step, and the log decides.

Invariants:
    * a seal has only hashes that a majority of the voters with data reported
    * a copy that its node doubts never counts, and never replaces another
"""

from collections import Counter
from itertools import chain, islice
from struct import Struct
from typing import Final, NamedTuple

from quorate.errors import ClassMissing, RemoteProtocolError
from quorate.objects.host import AuditHashes
from quorate.tree.objects import audits
from quorate.tree.objects.audits import FREEZE, HASH_BYTES, MARK, NO_HASH, SEAL, SETTLE, Audit
from quorate.tree.objects.znodes import ABSENT_PATHS_MAX
from quorate.tree.paths import is_valid_path
from quorate.tree.state import State
from quorate.tree.store.znode import data_size_of, hash_record

MARK_EVERY_MS: Final = 250
MARK_OBJECTS_MAX: Final = 500
CONVERSIONS_MAX: Final = 150
MARK_BYTES_MAX: Final = 256 << 10
BYTES_PER_MS: Final = 500
"""A large object is marked less often: one of 1 MiB every two seconds."""

LATE_MS: Final = 1_000
"""After this the leader stops waiting for a member's report, and repeats a proposal."""
GIVE_UP_MS: Final = 5_000
TELL_EVERY_MS: Final = 100
PATHS_MAX: Final = 200

HASHES: Final = (~4).to_bytes(8, signed=True)
DOUBTS: Final = (~5).to_bytes(8, signed=True)
VOTES: Final = (~6).to_bytes(8, signed=True)
OVERDUE: Final = (~7).to_bytes(8, signed=True)
_VOTE: Final = Struct(">qQ8s8s")


class Vote(NamedTuple):
    """A member's hashes of a frozen object; ``NO_HASH`` if it doubts its copy."""

    whole: bytes
    state: bytes


def agreed(hashes: list[bytes], needed: int) -> bytes:
    """The hash that this many have reported; else ``NO_HASH``."""
    counts = Counter([each for each in hashes if each != NO_HASH]).most_common(1)
    return counts[0][0] if counts and counts[0][1] >= needed else NO_HASH


def winner(votes: dict[int, Vote], voters: list[int]) -> int:
    """The node whose copy of a frozen object all take; 0: none.

    That is a state which a majority has, or the only one that is not in doubt once a majority has
    voted.
    """
    needed = len(voters) // 2 + 1
    cast = {node: votes[node] for node in voters if node in votes}
    states = [vote.state for vote in cast.values() if vote.state != NO_HASH]
    best = agreed(states, needed if len(set(states)) > 1 else 1)
    if len(cast) < needed or best == NO_HASH:
        return 0
    whole = agreed([vote.whole for vote in cast.values() if vote.state == best], 1)
    return min([node for node, vote in cast.items() if vote.whole == whole])


def _size_of(state: State, path: bytes) -> int:
    """About how many bytes a hash of this object covers."""
    znode = state.objects.get(path)
    paths = [] if znode is None else [path, *(znode.children or ())]
    return len(path) + sum([data_size_of(state.znodes[each]) for each in paths])


class Auditor:
    """One node's part in audits.

    Attributes:
        earlier_environment: what the calls in this node's log first ran under, if that differs.
    """

    def __init__(self, node_id: int, state: State, earlier_environment: str) -> None:
        self.earlier_environment = earlier_environment
        self._node_id = node_id
        self._state = state
        self._epoch = 0
        self._mark_due_ms = self._tell_due_ms = self._freeze_due_ms = self._remind_due_ms = 0
        self._unsealed: dict[bytes, int] = {}  # the oldest, as they were ``LATE_MS`` ago
        self._proposed_ms: int | None = None  # of the mark that is not sealed yet
        self._marked_zxid = self._reported_zxid = self._sealed_zxid = 0
        self._not_before_ms: dict[bytes, int] = {}
        self._hashes: dict[int, tuple[int, bytes]] = {}
        self._doubted: dict[bytes, None] = {}
        self._own_votes: dict[tuple[int, int], Vote] = {}
        self._voted_on = state.objects  # a restore replaces it
        self._votes: dict[int, dict[tuple[int, int], Vote]] = {}
        self._settled_ms: dict[tuple[int, int], int] = {}

    # ---- reports -------------------------------------------------------------------------------

    def take_notices(self, leader: int, others: list[int], now_ms: int) -> list[tuple[int, bytes]]:
        """What to send to whom."""
        state, notices = self._state, []
        marked = state.host.marked
        is_led = leader in others
        if marked is not None and marked.zxid != self._reported_zxid:
            self._reported_zxid = marked.zxid
            if is_led:
                notices.append((leader, HASHES + marked.zxid.to_bytes(8) + self._report(marked)))
        if (state.frozen or state.host.doubts) and now_ms >= self._tell_due_ms:
            self._tell_due_ms = now_ms + TELL_EVERY_MS
            if is_led and (paths := self._own_doubts()):
                notices.append((leader, DOUBTS + b"\0".join(paths)))
            if state.frozen:
                votes = [_VOTE.pack(*key, *vote) for key, vote in self._own_votes.items()]
                notice = VOTES + b"".join(votes)
                notices += [(node, notice) for node in others]
        if is_led and now_ms >= self._remind_due_ms:
            self._remind_due_ms = now_ms + LATE_MS
            if paths := self._overdue():
                notices.append((leader, OVERDUE + b"\0".join(paths)))
        return notices

    def _overdue(self) -> list[bytes]:
        """The leader lists only the calls that it has run itself, and a rest may differ by node."""
        before = self._unsealed
        self._unsealed = dict(islice(self._state.host.unsealed.items(), PATHS_MAX))
        return [path for path, zxid in self._unsealed.items() if before.get(path) == zxid]

    def has_report(self) -> bool:
        """Whether the leader waits for ``take_notices``."""
        marked = self._state.host.marked
        is_new = marked is not None and marked.zxid != self._reported_zxid
        return is_new or bool(self._state.frozen or self._state.host.doubts)

    def _report(self, marked: AuditHashes) -> bytes:
        doubts = self._state.host.doubts
        pairs = zip(marked.paths, marked.hashes, strict=True)
        return b"".join([NO_HASH if path in doubts else each for path, each in pairs])

    def _own_doubts(self) -> list[bytes]:
        state = self._state
        return list(islice((p for p in state.host.doubts if p not in state.frozen), PATHS_MAX))

    def receive(self, peer: int, notice: bytes) -> None:
        """Note a member's report.

        Raises:
            RemoteProtocolError: malformed; nothing happened.
        """
        kind, body = notice[:8], notice[8:]
        if kind == HASHES:
            self._hashes[peer] = (int.from_bytes(body[:8]), body[8:])
        elif kind == DOUBTS:
            if len(self._doubted) < 10 * PATHS_MAX:
                self._doubted.update(dict.fromkeys(body.split(b"\0")[:PATHS_MAX]))
        elif kind == OVERDUE:
            state, unsealed = self._state, self._state.host.unsealed
            if len(unsealed) < len(state.objects) + ABSENT_PATHS_MAX:
                for path in filter(is_valid_path, body.split(b"\0")[:PATHS_MAX]):
                    unsealed.setdefault(path, state.zxid)
        elif len(body) % _VOTE.size:
            raise RemoteProtocolError(f"a notice of {len(notice)} bytes is not a list of votes")
        else:
            votes = _VOTE.iter_unpack(body[: PATHS_MAX * _VOTE.size])
            self._votes[peer] = {(zxid, path): Vote(a, b) for zxid, path, a, b in votes}

    def forget(self, peer: int) -> None:
        """Discard a peer's votes when its link opens or closes: a restart may change them."""
        self._votes.pop(peer, None)

    # ---- proposals -----------------------------------------------------------------------------

    def proposals(self, voters: list[int], epoch: int, now_ms: int) -> list[Audit]:
        """The runs to submit now; ``epoch`` is 0 unless this node leads.

        Raises:
            ClassMissing: no member can vouch for an object under this Python and these libraries.
        """
        state = self._state
        runs = self._settles(voters, now_ms) if state.frozen or self._own_votes else []
        if epoch != self._epoch:
            self._epoch, self._proposed_ms = epoch, None
        if not epoch:
            self._doubted.clear()
            return runs
        if self._proposed_ms is not None:
            runs += self._seal(voters, now_ms - self._proposed_ms)
        elif now_ms >= self._mark_due_ms and (state.host.unsealed or state.host.outdated):
            runs += self._mark(now_ms)
        if (self._doubted or state.host.doubts) and now_ms >= self._freeze_due_ms:
            paths = [p for p in chain(self._own_doubts(), self._doubted) if p not in state.frozen]
            self._doubted.clear()
            self._freeze_due_ms = now_ms + TELL_EVERY_MS
            runs += [Audit(FREEZE, 0, tuple(paths))] if paths else []
        return runs

    def _mark(self, now_ms: int) -> list[Audit]:
        state, host = self._state, self._state.host
        waits = self._not_before_ms = {
            p: ms for p, ms in self._not_before_ms.items() if ms > now_ms
        }
        can_convert = all(active.kind is not None for active in state.classes.values())
        if not can_convert:
            return []
        # Neither list may starve the other.
        changed = islice((path for path in host.unsealed if path not in waits), MARK_OBJECTS_MAX)
        first = list(islice(changed, MARK_OBJECTS_MAX // 5))
        paths: dict[bytes, None] = {}
        size = 0
        for path in chain(first, islice(host.outdated, CONVERSIONS_MAX), changed):
            if len(paths) >= MARK_OBJECTS_MAX or size >= MARK_BYTES_MAX:
                break
            paths[path] = None
            cost = _size_of(state, path)
            size += cost
            if cost > MARK_EVERY_MS * BYTES_PER_MS:
                waits[path] = now_ms + cost // BYTES_PER_MS
        else:
            if len(paths) < MARK_OBJECTS_MAX and len(host.outdated) <= CONVERSIONS_MAX:
                self._mark_due_ms = now_ms + MARK_EVERY_MS
        if not paths:
            return []
        self._proposed_ms, self._marked_zxid = now_ms, state.zxid
        return [Audit(MARK, 0, tuple(paths))]

    def _seal(self, voters: list[int], waited_ms: int) -> list[Audit]:
        marked = self._state.host.marked
        is_sealed = marked is None and self._sealed_zxid > self._marked_zxid
        if is_sealed or waited_ms > GIVE_UP_MS:
            self._proposed_ms = None
            return []
        if marked is None or marked.zxid <= max(self._marked_zxid, self._sealed_zxid):
            return []
        heard = {**self._hashes, self._node_id: (marked.zxid, self._report(marked))}
        size = HASH_BYTES * len(marked.paths)
        reports = [heard[n][1] for n in voters if n in heard and heard[n][0] == marked.zxid]
        reports = [report for report in reports if len(report) == size]
        needed = len(voters) // 2 + 1
        if len(reports) < needed:
            return []
        hashes = [
            agreed([report[at : at + HASH_BYTES] for report in reports], needed)
            if reports.count(reports[0]) < needed
            else reports[0][at : at + HASH_BYTES]
            for at in range(0, size, HASH_BYTES)
        ]
        disputed = [
            path for path, each in zip(marked.paths, hashes, strict=True) if each == NO_HASH
        ]
        if disputed and len(reports) < len(voters) and waited_ms < LATE_MS:
            return []
        self._sealed_zxid = marked.zxid
        runs = [Audit(SEAL, marked.zxid, (), b"".join(hashes))]
        return [*runs, Audit(FREEZE, 0, tuple(disputed))] if disputed else runs

    def _settles(self, voters: list[int], now_ms: int) -> list[Audit]:
        """Vote on the newest frozen objects; propose this node's copy where it wins."""
        state, runs = self._state, []
        known = self._own_votes if self._voted_on is state.objects else {}
        self._own_votes, self._voted_on = {}, state.objects
        self._settled_ms = {key: ms for key, ms in self._settled_ms.items() if ms > now_ms}
        size = 0
        for path in islice(reversed(state.frozen), PATHS_MAX):
            key = (state.frozen[path].zxid, hash_record(path))
            if size > MARK_BYTES_MAX and key not in known:
                continue
            if key not in known:
                size += _size_of(state, path)
            self._own_votes[key] = known.get(key) or self._vote(path)
            votes = {node: each[key] for node, each in self._votes.items() if key in each}
            votes[self._node_id] = self._own_votes[key]
            self._check_environment(path, votes, voters)
            is_due = key not in self._settled_ms and size <= MARK_BYTES_MAX
            if is_due and winner(votes, voters) == self._node_id:
                self._settled_ms[key] = now_ms + LATE_MS
                runs.append(Audit(SETTLE, key[0], (path,), audits.copy_of(state, path)))
                size += len(runs[-1].data)
        return runs

    def _vote(self, path: bytes) -> Vote:
        if path in self._state.host.doubts:
            return Vote(NO_HASH, NO_HASH)
        return Vote(audits.hash_of(self._state, path), audits.hash_of_state(self._state, path))

    def _check_environment(self, path: bytes, votes: dict[int, Vote], voters: list[int]) -> None:
        """Stop while the log still has the calls, if only the earlier environment can run them."""
        is_hopeless = all(node in votes and votes[node].state == NO_HASH for node in voters)
        if self.earlier_environment and is_hopeless:
            raise ClassMissing(
                f"the commands of {path.decode()} first ran under {self.earlier_environment}, and "
                "no member can confirm that they give the same results now. Start this node once "
                "under that, and stop it with SIGTERM. To take the new results instead, delete "
                "code/environment in the data directory (docs/guides/objects.md#another-python)"
            )
