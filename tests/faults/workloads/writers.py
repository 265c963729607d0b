"""Clients that write and read: no write may be lost or happen twice."""

import contextlib
from collections.abc import Callable
from typing import Any

from kazoo.exceptions import BadVersionError, KazooException

from faults.clients import Workload
from faults.wire_session import Lost, SessionOver, WireSession
from faults.workloads.checks import (
    check_creates,
    check_history,
    check_order,
    check_sets,
    check_sums,
    check_versions,
)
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

SEQUENTIAL = 2
REFUSALS = {
    ErrorCode.NO_NODE: "no-node",
    ErrorCode.BAD_VERSION: "bad-version",
    ErrorCode.NODE_EXISTS: "node-exists",
}


class Registers(Workload):
    """Sets, reads, creates and deletes; the whole history of each znode must be linearizable."""

    name = "registers"
    client_count, znodes = 4, 6
    readers, reader_seconds = 8, 6.0  # so slow that some ask a leader that was replaced meanwhile

    def prepare(self, session: WireSession) -> None:
        self.recorder = Recorder("znode")

    def workers(self) -> dict[str, Callable[[str], None]]:
        return super().workers() | {f"looks-{n}": self._read for n in range(self.readers)}

    def _read(self, name: str) -> None:
        rng, session = self.clients.rng(name), self.clients.session(name)
        while not self.clients.stop.is_set():
            self.ask(session, name, "get", self.base + b"/z%d" % rng.randrange(self.znodes), None)
            with contextlib.suppress(SessionOver):
                session.listen(rng.uniform(0, self.reader_seconds))

    def work(self, name: str) -> None:
        rng, session = self.clients.rng(name), self.clients.session(name)
        version = 0  # the newest that this client knows, of whichever znode
        for serial in self.turns(rng, session):
            path = self.base + b"/z%d" % rng.randrange(self.znodes)
            data = f"{name}.{serial}"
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

    def ask(self, session: WireSession, name: str, function: str, path: bytes, what: Any) -> Any:
        """Send a request and record it; return the answer in the model's form."""
        part = {
            "get": lambda: get(OpCode.GET_DATA, path),
            "set": lambda: set_data(path, what[0].encode(), what[1]),
            "create": lambda: create(path, what.encode()),
            "delete": lambda: delete(path, what),
        }[function]()
        with self.lock:
            call = self.recorder.invoke(name, function, path.decode(), what)
        try:
            reply = session.read(part) if function == "get" else session.ask(part)[0]
        except Lost, SessionOver:
            self.count(doubtful=1)
            with self.lock:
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
        with self.lock:
            self.recorder.ok(call, result)
        return result

    def check(self, readers: list[WireSession]) -> list[str]:
        for number, reader in enumerate(readers):
            for znode in range(self.znodes):
                path = self.base + b"/z%d" % znode
                self.ask(reader, f"reader-{number}", "get", path, None)
        problems, is_decided = check_history(self.recorder.history())
        self.undecided += not is_decided
        return problems


class Once(Workload):
    """Each command is sent again until its answer comes: what is answered happened exactly once."""

    name = "once"

    def prepare(self, session: WireSession) -> None:
        self.ledger: dict[bytes, list[int]] = {}  # path: [acknowledged, doubtful]

    def work(self, name: str) -> None:
        rng, session, serial = self.clients.rng(name), self.clients.session(name), 0
        path, account = b"", [0, 0]
        while not self.clients.stop.is_set():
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
                session.listen(rng.uniform(0.2, 1.8) / self.clients.rate)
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
                    self.report([f"command {serial} was refused: {answer.error}"])
            parts, serial = parts[len(answers) :], serial + len(answers)
            account[0] += len(answers)
            self.count(acknowledged=len(answers))

    def check(self, readers: list[WireSession]) -> list[str]:
        problems = []
        for path, (acknowledged, doubtful) in self.ledger.items():
            answer = readers[0].read(get(OpCode.GET_DATA, path))
            if answer.error:
                problems += [f"{path!r} is gone"] if acknowledged else []
                continue
            sets = max(acknowledged - 1, 0)  # the first command was the create
            problems += check_sets(sets, doubtful, answer.stat().version, answer.data())
        return problems


class Creates(Workload):
    """Creates with a unique payload each: none is lost or repeated, and no name is given twice."""

    def prepare(self, session: WireSession) -> None:
        self.promised: dict[bytes, str] = {}
        self.unanswered: set[bytes] = set()

    def check(self, readers: list[WireSession]) -> list[str]:
        self.children = readers[0].read_children(self.base, OpCode.GET_DATA)
        found = [(answer.data(), name.decode()) for name, answer in self.children.items()]
        problems = check_creates(self.promised, self.unanswered, found)
        self.promised |= found  # the doubt is settled: a later check must find the same
        self.unanswered.clear()
        return problems


class Pipelines(Creates):
    """Sequential creates, eight at a time. They take effect in the order of sending."""

    name = "pipelines"
    at_once = 8

    def work(self, name: str) -> None:
        rng, session = self.clients.rng(name), self.clients.session(name)
        for turn in self.turns(rng, session):
            serials = range(turn * self.at_once, (turn + 1) * self.at_once)
            payloads = [f"{name}.{serial}".encode() for serial in serials]
            answers: list[Reply] = []
            try:
                answers = session.ask(
                    *(create(self.base + b"/n-", p, SEQUENTIAL) for p in payloads)
                )
            except Lost as lost:
                answers = lost.answers
            except SessionOver:
                pass
            for payload, answer in zip(payloads, answers, strict=False):
                if answer.error:
                    self.report([f"create of {payload!r} was refused: {answer.error}"])
                else:
                    self.promised[payload] = answer.path().decode().rpartition("/")[2]
            self.unanswered.update(payloads[len(answers) :])
            self.count(len(answers), len(payloads) - len(answers))

    def check(self, readers: list[WireSession]) -> list[str]:
        problems = super().check(readers)
        zxids: dict[str, dict[int, int]] = {}
        for answer in self.children.values():
            client, _, serial = answer.data().decode().partition(".")
            zxids.setdefault(client, {})[int(serial)] = answer.stat().czxid
        for client, by_serial in zxids.items():
            problems += check_order(client, by_serial)
        return problems


class Sequences(Creates):
    """kazoo clients create sequential znodes."""

    name = "sequences"

    def work(self, name: str) -> None:
        with self.clients.kazoo() as kazoo:
            for serial in self.turns(self.clients.rng(name)):
                payload = f"{name}.{serial}".encode()
                try:
                    path = kazoo.create(self.base.decode() + "/n-", payload, sequence=True)
                    self.promised[payload] = path.rpartition("/")[2]
                    self.count(acknowledged=1)
                except KazooException:
                    self.unanswered.add(payload)
                    self.count(doubtful=1)


class Counters(Workload):
    """kazoo clients raise one number with the version that they read."""

    name = "counters"
    client_count = 3

    def prepare(self, session: WireSession) -> None:
        self.versions: list[int] = []
        session.ask(create(self.base + b"/n", b"0"))

    def work(self, name: str) -> None:
        path = self.base.decode() + "/n"
        with self.clients.kazoo() as kazoo:
            for _ in self.turns(self.clients.rng(name)):
                try:
                    version = kazoo.get(path)[1].version
                    self.versions.append(kazoo.set(path, b"%d" % (version + 1), version).version)
                    self.count(acknowledged=1)
                except BadVersionError:
                    pass  # another client was quicker
                except KazooException:
                    self.count(doubtful=1)

    def check(self, readers: list[WireSession]) -> list[str]:
        answer = readers[0].read(get(OpCode.GET_DATA, self.base + b"/n"))
        return check_versions(self.versions, self.doubtful, answer.stat().version, answer.data())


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

    def work(self, name: str) -> None:
        rng, session = self.clients.rng(name), self.clients.session(name)
        for _ in self.turns(rng, session):
            giver, taker = rng.sample(range(self.accounts), 2)
            amount = rng.randint(1, 20)
            paths = self._paths()
            try:
                balances, versions = self._balances(session)
                self.report(check_sums([balances], self.accounts * self.deposit))
                gives = set_data(paths[giver], b"%d" % (balances[giver] - amount), versions[giver])
                takes = set_data(paths[taker], b"%d" % (balances[taker] + amount), versions[taker])
                results = session.ask(multi([gives, takes]))[0].results()
                if not results[0][1] and not results[1][1]:  # else another client was quicker
                    self.count(acknowledged=1)
            except Lost, SessionOver:
                self.count(doubtful=1)

    def check(self, readers: list[WireSession]) -> list[str]:
        found = [self._balances(reader) for reader in readers]
        problems = check_sums([balances for balances, _ in found], self.accounts * self.deposit)
        sets = sum(found[0][1])
        if sets % 2 or not self.acknowledged <= sets // 2 <= self.acknowledged + self.doubtful:
            problems.append(
                f"{sets} sets after {self.acknowledged} transfers and {self.doubtful} doubtful ones"
            )
        return problems
