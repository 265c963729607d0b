"""Runs procedures against groups that agree to everything, unless a test says otherwise.

``/gN`` is placed with group N, and ``/s`` is spread. Each step takes a millisecond.
"""

import math
import random
from collections import defaultdict, deque
from typing import NamedTuple

from quorate.client.core.groups.procedure import Await, Pause, Role, SessionIn
from quorate.client.core.groups.procedures import Procedures
from quorate.errors import QuorateError
from quorate.protocol.groups import Page, encode_page, read_id, read_longs
from quorate.protocol.jute import INT, Reader, encode_buffer
from quorate.protocol.shards import RANGES, first_map
from quorate.protocol.zookeeper import MULTI_END, MULTI_HEADER, REPLY_HEADER, STAT, OpCode, Stat
from quorate.tree.access.acl import read_acl

SILENCE = object()
"""In place of an answer: the procedure is never resumed."""


def stat_bytes(**fields):
    return STAT.pack(*Stat(*[0] * len(Stat._fields))._replace(**fields))


class Refuse(NamedTuple):
    """An answer: the part at this position is refused."""

    position: int
    code: int


class Sent(NamedTuple):
    """A request that a group got; each part is an opcode, a path and the rest of its body."""

    group: int
    role: Role
    opcode: OpCode
    request: object
    txn: object = None
    parts: tuple = ()
    others: bytes = b""
    numbers: tuple = ()
    commit: bool | None = None

    @property
    def word(self):
        name = {None: self.opcode.name.lower(), True: "commit", False: "abort"}[self.commit]
        return f"{name} {self.group}"

    @property
    def paths(self):
        return [path.decode() for _, path, _ in self.parts]


class Script:
    """The ``Context`` of procedures, and their groups.

    Attributes:
        rounds: the requests of each step.
        sessions: the id of the commit session in each group, or an error.
    """

    def __init__(self, groups=3, seed=0):
        self.now_ms, self.rng, self.groups = 0, random.Random(seed), groups
        self.entry_group, self.request_bytes_max = 1, 1 << 20
        self.expiries, self.is_closing = 0, False
        self.shards = first_map(groups).spreading(b"/s")
        for group in range(2, groups + 1):
            self.shards = self.shards.placing(b"/g%d" % group, group)
        self.sessions = {group: 100 + group for group in range(1, groups + 1)}
        self.rounds = []
        self.procedures = Procedures(self)
        self._answers = defaultdict(deque)
        self._prepared = {}
        self._runs = []  # [when it goes on, procedure, with what, a list for its outcome]

    def on(self, opcode, group, *answers):
        """The next answers: a body, an error code, an error, a ``Refuse``, None for the usual
        one, or a function of the ``Sent`` that returns one of these."""
        self._answers[opcode, group].extend(answers)

    @property
    def sent(self):
        return [each for sends in self.rounds for each in sends]

    @property
    def story(self):
        return [", ".join(each.word for each in sends) for sends in self.rounds]

    def of(self, opcode):
        return [each for each in self.sent if each.opcode == opcode]

    def sign(self, _home, number):
        return number

    def spawn(self, procedure):
        run = [self.now_ms, procedure, None, []]
        self._runs.append(run)
        self._step(run)
        return run[3]

    def start(self, request):
        """Begin a caller's request; returns a list that gets its value or error."""
        request.deadline_ms = self.now_ms + 30_000
        return self.spawn(self.procedures.of(request))

    def call(self, request):
        """The value of a caller's request, as soon as it has one."""
        outcome = self.start(request)
        self.settle(outcome)
        if isinstance(outcome[0], QuorateError):
            raise outcome[0]
        return outcome[0]

    def settle(self, until=()):
        """Run all procedures to their end, or until that list has an item."""
        while self._runs and not until:
            run = min(self._runs, key=lambda each: each[0])
            self.now_ms = max(self.now_ms, run[0])
            self._step(run)

    def _step(self, run):
        try:
            step = run[1].send(run[2])
        except (StopIteration, QuorateError) as end:
            run[3].append(end.value if isinstance(end, StopIteration) else end)
            self._runs.remove(run)
            return
        if isinstance(step, Pause):
            run[0], run[2] = self.now_ms + step.duration_ms * (not self.is_closing), None
        elif isinstance(step, SessionIn):
            run[2] = self.sessions[step.group]
        elif isinstance(step, Await):
            is_over = step.signal.is_set or self.is_closing
            run[0], run[2] = self.now_ms if is_over else step.due_ms or math.inf, step
            step.signal.waiters.append(lambda: run[2] is step and run.__setitem__(0, self.now_ms))
        else:
            self.rounds.append([_parsed(*send) for send in step])
            run[2] = [self._answer(each) for each in self.rounds[-1]]
            run[0] = self.now_ms + 1
            if SILENCE in run[2]:
                self._runs.remove(run)

    def _answer(self, sent):
        if sent.request.opcode == OpCode.MOVES and not self._answers[OpCode.MOVES, sent.group]:
            return []
        waiting = self._answers[sent.opcode, sent.group]
        answer = waiting.popleft() if waiting else None
        answer = answer(sent) if callable(answer) else answer
        if sent.opcode == OpCode.PREPARE:
            self._prepared[sent.group, sent.txn] = sent.parts
        if isinstance(answer, QuorateError) or answer is SILENCE:
            return answer
        zxid = 1000 * sent.group + len(self.rounds)
        if answer is None and sent.parts and sent.parts[-1][2] == [-1, 2**63 - 1]:
            answer = Refuse(len(sent.parts) - 1, -103)
        if isinstance(answer, Refuse):
            codes = ([0] * answer.position + [answer.code] + [-2] * 99)[: len(sent.parts)]
            rows = [MULTI_HEADER.pack(-1, False, code) + INT.pack(code) for code in codes]
            answer = b"".join(rows) + MULTI_END
        code = answer if isinstance(answer, int) else 0
        body = b"" if code else self._usual(sent, zxid) if answer is None else answer
        value, error = sent.request.read(code, REPLY_HEADER.pack(0, 0, zxid, code) + body)
        return error or value

    def _usual(self, sent, zxid):
        parts = self._prepared.pop((sent.group, sent.txn), ()) if sent.commit else sent.parts
        if parts:
            return b"".join(_result(opcode, path, zxid) for opcode, path, _ in parts) + MULTI_END
        if sent.opcode == OpCode.LIST:
            return self.page(sent.group, [])
        return b""

    def page(self, group, names, cursor=b"", *, ranges=None, version=None, **stat):
        """The body of a reply to ``list``."""
        if ranges is None:
            ranges = bytes(
                each for each in range(RANGES) if self.shards.spread[b"/s"][each] == group
            )
        version = self.shards.version if version is None else version
        return encode_page(Page(version, ranges, names, cursor)) + stat_bytes(**stat)


def _result(opcode, path, zxid):
    if opcode == OpCode.CREATE2:
        return MULTI_HEADER.pack(OpCode.CREATE, False, 0) + encode_buffer(path)
    has_stat = opcode in (OpCode.SET_DATA, OpCode.SET_ACL)
    stat = stat_bytes(czxid=1, ctime=1, mzxid=zxid, mtime=zxid, version=7, num_children=1)
    return MULTI_HEADER.pack(opcode, False, 0) + stat * has_stat


def _parsed(group, role, request):
    opcode, reader = OpCode(request.opcode), Reader(request.body)
    sent = Sent(group, role, opcode, request)
    if opcode in (OpCode.PREPARE, OpCode.DECIDE, OpCode.FINISH, OpCode.OUTCOME):
        sent = sent._replace(txn=read_id(reader))
    if opcode == OpCode.FINISH:
        return sent._replace(commit=reader.boolean())
    if opcode == OpCode.FORGET:
        return sent._replace(txn=reader.int64(), numbers=tuple(read_longs(reader)))
    if opcode == OpCode.DECIDE:
        sent = sent._replace(others=reader.string(), numbers=tuple(read_longs(reader)))
    if opcode in (OpCode.PREPARE, OpCode.DECIDE, OpCode.MULTI):
        return sent._replace(parts=tuple(_parts(reader)))
    return sent


def _parts(reader):
    number, long, text = Reader.int32, Reader.int64, Reader.string
    fields = {
        OpCode.CREATE2: (text, read_acl, number),
        OpCode.SET_DATA: (text, number),
        OpCode.SET_ACL: (read_acl, number),
        OpCode.UNCHANGED: (long, long),
    }
    while True:
        opcode, is_end, _ = reader.int32(), reader.boolean(), reader.int32()
        if is_end:
            return
        yield opcode, reader.string(), [read(reader) for read in fields.get(opcode, (number,))]
