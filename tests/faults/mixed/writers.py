"""Clients that write, and read what others wrote; nothing of theirs may be lost or happen twice.

Kinds: ``registers`` (a few znodes, checked for linearizability), ``once`` (commands that are sent
again until answered), ``pipelines`` (creates in flight together, in order), ``counters`` and
``sequences`` (kazoo), ``transfers`` (multi; the sum stays).
"""

from __future__ import annotations

import contextlib
import threading
from collections.abc import Callable
from functools import partial
from typing import Any

from kazoo.exceptions import BadVersionError, KazooException

from faults.mixed.arena import Workload
from faults.mixed.judges import (
    judge_creates,
    judge_history,
    judge_once,
    judge_order,
    judge_sums,
    judge_versions,
)
from faults.mixed.wire_session import Lost, SessionOver, WireSession
from quorate.checking.recorder import Recorder
from quorate.protocol.jute import Reader
from quorate.protocol.zookeeper import STAT, ErrorCode, OpCode, decode_stat
from quorate.protocol.zookeeper_client import (
    Part,
    Reply,
    create,
    delete,
    get,
    multi,
    once,
    set_data,
)

REFUSALS = {
    ErrorCode.NO_NODE: "no-node",
    ErrorCode.BAD_VERSION: "bad-version",
    ErrorCode.NODE_EXISTS: "node-exists",
}
READ_AT_ONCE = 500


def read_stats(reader: WireSession, paths: list[bytes]) -> list[Reply]:
    """``exists`` for many paths."""
    answers: list[Reply] = []
    for begin in range(0, len(paths), READ_AT_ONCE):
        chosen = paths[begin : begin + READ_AT_ONCE]
        answers += reader.read_all(*(get(OpCode.EXISTS, path) for path in chosen))
    return answers


class Registers(Workload):
    """Sets, reads, creates and deletes; the whole history of each znode must be linearizable."""

    name = "registers"
    clients, znodes = 4, 6
    readers, reader_seconds = 8, 6.0  # so slow that some ask a leader that was replaced meanwhile

    def __init__(self, *args: Any) -> None:
        super().__init__(*args)
        self.recorder = Recorder("znode")
        self._recording = threading.Lock()

    def workers(self) -> list[Callable[[], None]]:
        return [
            *(partial(self._work, f"registers-{number}") for number in range(self.clients)),
            *(partial(self._read, f"looks-{number}") for number in range(self.readers)),
        ]

    def _read(self, name: str) -> None:
        rng, session = self.arena.rng(name), self.arena.session(name)
        while not self.arena.stop.is_set():
            path = self.base + b"/z%d" % rng.randrange(self.znodes)
            self.ask(session, name, "get", path, None)
            with contextlib.suppress(SessionOver):
                session.listen(rng.uniform(0, self.reader_seconds))

    def _work(self, name: str) -> None:
        rng, session, serial = self.arena.rng(name), self.arena.session(name), 0
        version = 0  # the newest that this client knows, of whichever znode
        while not self.arena.stop.is_set():
            path = self.base + b"/z%d" % rng.randrange(self.znodes)
            data = f"{name}.{serial}"
            serial += 1
            match rng.choices(("get", "set", "cas", "create", "delete"), (8, 6, 6, 3, 1))[0]:
                case "get":
                    found = self.ask(session, name, "get", path, None)
                    version = found[1] if isinstance(found, tuple) else version
                case "set":
                    self.ask(session, name, "set", path, (data, -1))
                case "cas":
                    version = self.ask(session, name, "set", path, (data, version)) or version
                    version = version if isinstance(version, int) else 0
                case "create":
                    self.ask(session, name, "create", path, data)
                case _:
                    self.ask(session, name, "delete", path, -1)
            self.pause(rng, session)

    def ask(self, session: WireSession, name: str, function: str, path: bytes, what: Any) -> Any:
        """Ask, and take down the question and its answer, which is returned as the model has it."""
        part = {
            "get": lambda: get(OpCode.GET_DATA, path),
            "set": lambda: set_data(path, what[0].encode(), what[1]),
            "create": lambda: create(path, what.encode()),
            "delete": lambda: delete(path, what),
        }[function]()
        with self._recording:
            call = self.recorder.invoke(name, function, path.decode(), what)
        try:
            reply = session.read(part) if function == "get" else session.ask(part)[0]
        except (Lost, SessionOver):
            self.count(doubtful=1)
            with self._recording:
                if function == "get":
                    self.recorder.fail(call)
                else:
                    self.recorder.unknown(call)
            return None
        result: Any = REFUSALS.get(ErrorCode(reply.error))
        if not reply.error and function == "get":
            result = (reply.data() or b"").decode(), reply.stat().version
        elif not reply.error and function == "set":
            result = reply.stat().version
        self.count(acknowledged=1)
        with self._recording:
            self.recorder.ok(call, result)
        return result

    def judge(self, readers: list[WireSession]) -> list[str]:
        for number, reader in enumerate(readers):
            for znode in range(self.znodes):
                path = self.base + b"/z%d" % znode
                self.ask(reader, f"reader-{number}", "get", path, None)
        problems, is_decided = judge_history(self.recorder.history())
        self.undecided += not is_decided
        return problems


class Once(Workload):
    """Each command is sent again until its answer comes: what is answered happened exactly once."""

    name = "once"

    def __init__(self, *args: Any) -> None:
        super().__init__(*args)
        self.ledger: dict[bytes, list[int]] = {}  # path: [acknowledged, doubtful]

    def workers(self) -> list[Callable[[], None]]:
        return [partial(self._work, f"once-{number}") for number in range(2)]

    def _work(self, name: str) -> None:
        rng, session, serial = self.arena.rng(name), self.arena.session(name), 0
        path, account = b"", [0, 0]
        while not self.arena.stop.is_set():
            if not serial:  # a new session, and a new znode with it
                path = self.base + b"/%x" % session.identity
                self.ledger[path] = account = [0, 0]
            parts = [
                set_data(path, b"%d" % number) if number else create(path, b"0")
                for number in range(serial, serial + (rng.randint(1, 4) if serial else 1))
            ]
            try:
                self._until_answered(session, parts, serial + 1, account)
                serial += len(parts)
                session.listen(rng.uniform(0.2, 1.8) / self.arena.rate)
            except SessionOver:
                account[1] += len(parts)
                self.count(doubtful=len(parts))
                with contextlib.suppress(SessionOver):
                    session.connect()
                serial = 0

    def _until_answered(
        self, session: WireSession, parts: list[Part], serial: int, account: list[int]
    ) -> None:
        while parts:
            try:
                answers = session.ask(*(once(p, serial + k, serial) for k, p in enumerate(parts)))
            except Lost as lost:
                answers = lost.answers
            for answer in answers:
                if answer.error:
                    self.problem([f"command {serial} was refused: {answer.error}"])
            parts, serial = parts[len(answers) :], serial + len(answers)
            account[0] += len(answers)
            self.count(acknowledged=len(answers))

    def judge(self, readers: list[WireSession]) -> list[str]:
        problems = []
        for path, (acknowledged, doubtful) in self.ledger.items():
            answer = readers[0].read(get(OpCode.GET_DATA, path))
            if answer.error:
                problems += [f"{path!r} is gone"] if acknowledged else []
                continue
            sets = max(acknowledged - 1, 0)  # the first command was the create
            problems += judge_once(sets, doubtful, answer.stat().version, answer.data())
        return problems


class Pipelines(Workload):
    """Creates sent eight at a time: none is lost, and they take effect in the order of sending."""

    name = "pipelines"
    at_once = 8

    def __init__(self, *args: Any) -> None:
        super().__init__(*args)
        self.promised: dict[bytes, str] = {}
        self.unanswered: set[bytes] = set()

    def workers(self) -> list[Callable[[], None]]:
        return [partial(self._work, f"p{number}") for number in range(2)]

    def _work(self, name: str) -> None:
        rng, session, serial = self.arena.rng(name), self.arena.session(name), 0
        while not self.arena.stop.is_set():
            names = [b"%s-%07d" % (name.encode(), serial + k) for k in range(self.at_once)]
            serial += len(names)
            answers: list[Reply] = []
            try:
                answers = session.ask(*(create(self.base + b"/" + child) for child in names))
            except Lost as lost:
                answers = lost.answers
            except SessionOver:
                pass
            for child, answer in zip(names, answers, strict=False):
                if answer.error:
                    self.problem([f"create of {child!r} was refused: {answer.error}"])
                self.promised[child] = child.decode()
            self.unanswered.update(names[len(answers) :])
            self.count(len(answers), len(names) - len(answers))
            self.pause(rng, session)

    def judge(self, readers: list[WireSession]) -> list[str]:
        names = readers[0].read(get(OpCode.GET_CHILDREN, self.base)).names()
        problems = judge_creates(
            self.promised, self.unanswered, [(name, name.decode()) for name in names]
        )
        zxids: dict[str, dict[int, int]] = {}
        for name, answer in zip(
            names, read_stats(readers[0], [self.base + b"/" + name for name in names]), strict=True
        ):
            client, _, serial = name.decode().partition("-")
            zxids.setdefault(client, {})[int(serial)] = answer.stat().czxid
        for client, by_serial in zxids.items():
            problems += judge_order(client, by_serial)
        return problems


class Counters(Workload):
    """kazoo clients raise one number with the version that they read."""

    name = "counters"

    def __init__(self, *args: Any) -> None:
        super().__init__(*args)
        self.versions: list[int] = []

    def prepare(self, session: WireSession) -> None:
        session.ask(create(self.base + b"/n", b"0"))

    def workers(self) -> list[Callable[[], None]]:
        return [partial(self._work, f"counter-{number}") for number in range(3)]

    def _work(self, name: str) -> None:
        rng, kazoo, path = self.arena.rng(name), self.arena.kazoo(), (self.base + b"/n").decode()
        while not self.arena.stop.is_set():
            try:
                version = kazoo.get(path)[1].version
                stat = kazoo.set(path, b"%d" % (version + 1), version)
                self.versions.append(stat.version)
                self.count(acknowledged=1)
            except BadVersionError:
                continue  # another client was quicker
            except KazooException:
                self.count(doubtful=1)
            self.pause(rng)
        kazoo.stop()
        kazoo.close()

    def judge(self, readers: list[WireSession]) -> list[str]:
        answer = readers[0].read(get(OpCode.GET_DATA, self.base + b"/n"))
        version, data = answer.stat().version, answer.data()
        return judge_versions(self.versions, self.doubtful, version, data)


class Sequences(Workload):
    """kazoo clients create sequential znodes: no name twice, none lost, none doubled."""

    name = "sequences"

    def __init__(self, *args: Any) -> None:
        super().__init__(*args)
        self.promised: dict[bytes, str] = {}
        self.unanswered: set[bytes] = set()

    def workers(self) -> list[Callable[[], None]]:
        return [partial(self._work, f"sequence-{number}") for number in range(2)]

    def _work(self, name: str) -> None:
        rng, kazoo, serial = self.arena.rng(name), self.arena.kazoo(), 0
        while not self.arena.stop.is_set():
            payload = f"{name}.{serial}".encode()
            serial += 1
            try:
                path = kazoo.create(self.base.decode() + "/n-", payload, sequence=True)
                self.promised[payload] = path.rpartition("/")[2]
                self.count(acknowledged=1)
            except KazooException:
                self.unanswered.add(payload)
                self.count(doubtful=1)
            self.pause(rng)
        kazoo.stop()
        kazoo.close()

    def judge(self, readers: list[WireSession]) -> list[str]:
        names = readers[0].read(get(OpCode.GET_CHILDREN, self.base)).names()
        found = []
        for begin in range(0, len(names), READ_AT_ONCE):
            some = names[begin : begin + READ_AT_ONCE]
            parts = [get(OpCode.GET_DATA, self.base + b"/" + name) for name in some]
            answers = readers[0].read_all(*parts)
            found += [(a.data() or b"", n.decode()) for a, n in zip(answers, some, strict=True)]
        return judge_creates(self.promised, self.unanswered, found)


class Transfers(Workload):
    """Money moves between accounts in a multi; whoever reads all at once sees the same sum."""

    name = "transfers"
    accounts, deposit = 5, 100

    def prepare(self, session: WireSession) -> None:
        session.ask(*(create(path, b"%d" % self.deposit) for path in self._paths()))

    def _paths(self) -> list[bytes]:
        return [self.base + b"/a%d" % number for number in range(self.accounts)]

    def _balances(self, session: WireSession) -> tuple[list[int], list[int]]:
        """Balances and versions of all accounts, read at one point."""
        parts = [get(OpCode.GET_DATA, path) for path in self._paths()]
        reader = Reader(session.read(multi(parts, OpCode.MULTI_READ)).body)
        balances, versions = [], []
        for _ in parts:
            reader.at += 9  # type, end and error of each part
            balances.append(int(reader.buffer() or b"0"))
            versions.append(decode_stat(reader.data, reader.at).version)
            reader.at += STAT.size
        return balances, versions

    def workers(self) -> list[Callable[[], None]]:
        return [partial(self._work, f"transfer-{number}") for number in range(2)]

    def _work(self, name: str) -> None:
        rng, session = self.arena.rng(name), self.arena.session(name)
        while not self.arena.stop.is_set():
            giver, taker = rng.sample(range(self.accounts), 2)
            amount = rng.randint(1, 20)
            paths = self._paths()
            try:
                balances, versions = self._balances(session)
                self.problem(judge_sums([balances], self.accounts * self.deposit))
                gives = set_data(paths[giver], b"%d" % (balances[giver] - amount), versions[giver])
                takes = set_data(paths[taker], b"%d" % (balances[taker] + amount), versions[taker])
                results = session.ask(multi([gives, takes]))[0].results()
                if not results[0][1] and not results[1][1]:  # else another client was quicker
                    self.count(acknowledged=1)
            except (Lost, SessionOver):
                self.count(doubtful=1)
            self.pause(rng, session)

    def judge(self, readers: list[WireSession]) -> list[str]:
        found = [self._balances(reader) for reader in readers]
        problems = judge_sums([balances for balances, _ in found], self.accounts * self.deposit)
        sets = sum(found[0][1])
        if sets % 2 or not self.acknowledged <= sets // 2 <= self.acknowledged + self.doubtful:
            problems.append(
                f"{sets} sets after {self.acknowledged} transfers and {self.doubtful} doubtful ones"
            )
        return problems
