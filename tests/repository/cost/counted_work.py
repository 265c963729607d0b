"""Counts what an operation costs, where a clock would only measure the machine.

Fixed requests go through three whole servers (``support/server_trio.py``). Counted, for each
operation, on all three nodes together:

    instructions                     of bytecode; each version of Python has its own baseline
    calls                            of Python functions
    writes, messages, syncs, turns   what the driver makes system calls of, one for one
    bytes sent, bytes stored         between nodes, and to the logs

Of the asyncio client (``support/prompt_node.py``), only the work within quorate is counted.

The same code gives the same numbers on any machine, idle or not. Run as a program, in a process of
its own, so that nothing that ran before leaves traces::

    python tests/repository/cost/counted_work.py             print what is counted now
    python tests/repository/cost/counted_work.py --accept    and make it the baseline
    python tests/repository/cost/counted_work.py --teams     without and with an access policy
"""

import asyncio
import json
import os
import sys
from collections import Counter
from collections.abc import Callable
from functools import cache
from pathlib import Path
from types import FrameType
from typing import Any

HERE = Path(__file__).resolve().parent
BASELINE = HERE / "baseline.json"
TESTS = str(HERE.parents[1])
SOURCE = str(HERE.parents[2] / "src")
PYTHON = f"{sys.version_info[0]}.{sys.version_info[1]}"

if __name__ == "__main__":
    os.environ["QUORATE_PURE"] = "1"  # compiled code has no instructions to count
    sys.path[:0] = [TESTS, SOURCE]

from quorate.client.core import access  # noqa: E402
from quorate.client.core.recipes import calls  # noqa: E402
from quorate.objects import shipped  # noqa: E402
from quorate.objects.classes import register  # noqa: E402
from quorate.objects.wire import RESULT  # noqa: E402
from quorate.protocol.access import ANY_OLDER, Allowance, Policy  # noqa: E402
from quorate.protocol.zookeeper import OpCode  # noqa: E402
from quorate.protocol.zookeeper_client import Part, auth, create, delete, get, set_data  # noqa: E402
from quorate.replication.log_state import LEVEL_MAX  # noqa: E402
from quorate.service.controls import SetLimits  # noqa: E402
from quorate.service.objects.upkeep import STARTING_MS  # noqa: E402
from quorate.service.server import ServerSettings  # noqa: E402
from quorate.service.settings import ServiceSettings  # noqa: E402
from support import prompt_node, teams  # noqa: E402
from support.server_trio import WALL_MS, Trio  # noqa: E402

WARM_ROUNDS, ROUNDS = 5, 10
TEAM_ROUNDS = 2
"""Workloads repeat after two rounds, and these are compared only with each other."""
VALUE = b"x" * 128
HANDSHAKE_REPLY_BYTES = 36

WORKLOADS: dict[str, tuple[str, int, int]] = {
    "setData, 1 client": ("set", 1, 1),
    "setData, 16 clients": ("set", 16, 1),
    "setData, 16 clients with 16 outstanding": ("set", 16, 16),
    "create, 16 clients": ("create", 16, 1),
    "getData, 16 clients": ("get", 16, 1),
    "getData, 16 clients with 16 outstanding": ("get", 16, 16),
    "Counter.add, 16 clients": ("Counter.add", 16, 1),
    "KeyValue.set, 16 clients": ("KeyValue.set", 16, 1),
    "KeyValue.get, 16 clients": ("KeyValue.get", 16, 1),
    "Queue.put, 16 clients": ("Queue.put", 16, 1),
}
TEAM_WORKLOADS = WORKLOADS | {
    "setData of another size, 16 clients": ("resize", 16, 1),
    "setData of another size, 16 clients with 16 outstanding": ("resize", 16, 16),
    "create and delete, 16 clients": ("churn", 16, 1),
}
TEAMS = [f"team-{number}" for number in range(200)]
"""Each client belongs to another one."""
_GRANTS = [teams.grant(f"/{name}", name) for name in TEAMS]
POLICIES = {
    "none": None,
    "grants": Policy(1, True, {}, _GRANTS, {}),
    "quotas": Policy(
        1, True, {}, _GRANTS, {it.path: Allowance(100 << 20, 50_000) for it in _GRANTS}
    ),
}
CLIENT_WORKLOADS: dict[str, tuple[str, int]] = {
    "client: get, 1 task": ("get", 1),
    "client: set, 1 task": ("set", 1),
    "client: set, 64 tasks": ("set", 64),
    "client: Counter.add, 64 tasks": ("add", 64),
}
ARGUMENTS = {"add": (), "set": ("key", VALUE), "get": ("key",), "put": (VALUE,)}


def object_call(kind: str, path: bytes, token: int) -> Part:
    """A call such as ``Counter.add``, of the object below a path."""
    name, _, method_name = kind.partition(".")
    method = register(getattr(shipped, name)).interface.methods[method_name]
    where = (path + b"/o", "", name.encode(), method.encode(ARGUMENTS[method_name], {}))
    request = calls.query(*where) if method.is_query else calls.command(*where, token)
    return Part(request.opcode, request.body)


def requests(kind: str, path: bytes, first: int, count: int) -> bytes:
    """So many frames of one client; ``first`` makes names new."""
    parts: list[Part] = []
    for number in range(first, first + count):
        if kind == "create":
            parts.append(create(b"%s/%06d" % (path, number), VALUE))
        elif kind == "set":
            parts.append(set_data(path, VALUE))
        elif kind == "resize":
            parts.append(set_data(path, VALUE[number % 2 :]))
        elif kind == "churn":
            parts.append(delete(path + b"/c") if number % 2 else create(path + b"/c", VALUE))
        elif "." in kind:
            parts.append(object_call(kind, path, number))
        else:
            parts.append(get(OpCode.GET_DATA, path))
    return b"".join(part.frame(first + place) for place, part in enumerate(parts))


def check_answers(data: bytes, beginning: bytes = b"") -> None:
    """A request that fails costs little, and would look like progress."""
    while data:
        length = int.from_bytes(data[:4])
        reply, data = data[: 4 + length], data[4 + length :]
        error = int.from_bytes(reply[16:20], signed=True)
        assert error == 0 or length == HANDSHAKE_REPLY_BYTES, error
        assert reply[20:].startswith(beginning), reply


class Tracing:
    """Counts the calls and instructions in the files for which ``is_counted`` is true."""

    def __init__(self, is_counted: Callable[[str], bool]) -> None:
        self.counts: Counter[str] = Counter()
        self._is_counted = cache(is_counted)
        instructions = 0

        # It runs for every instruction, so it looks nothing up.
        def in_frame(_frame: FrameType, event: str, _: object) -> Any:
            nonlocal instructions
            if event == "opcode":
                instructions += 1
            return in_frame

        self._in_frame, self._instructions = in_frame, lambda: instructions

    def trace(self, frame: FrameType, _event: str, _: object) -> Any:
        """For ``sys.settrace``, which calls it when a frame is entered."""
        code = frame.f_code
        if not self._is_counted(code.co_filename):
            return None
        frame.f_trace_lines, frame.f_trace_opcodes = False, True
        self.counts["calls"] += 1
        return self._in_frame

    def per_operation(self, operations: int) -> dict[str, float]:
        """The counts, divided by this number."""
        self.counts["instructions"] = self._instructions()
        return {name: round(count / operations, 2) for name, count in sorted(self.counts.items())}


class Counting(Tracing):
    """A trio of servers, and what its turns and its code amount to."""

    def __init__(self, kind: str, **settings: Any) -> None:
        super().__init__(lambda file: not file.startswith(TESTS))
        self.kind = kind
        self.beginning = b""  # of every answer
        classes = (register(getattr(shipped, kind.partition(".")[0])),) if "." in kind else ()
        if classes or settings:
            self._start_at_highest_level(ServiceSettings(objects=classes, **settings))
        else:
            self.trio = Trio(self._turn)

    def _start_at_highest_level(self, service: ServiceSettings) -> None:
        self.trio = Trio(self._turn, settings=ServerSettings(service=service))
        for server in self.trio.servers.values():
            server.control(SetLimits(LEVEL_MAX, 1 << 30))
        for now_ms in range(1_000, 1_400 + STARTING_MS, 20):
            for server in self.trio.servers.values():
                server.tick(now_ms, WALL_MS + now_ms)
            self.trio.settle()
        classes = server.service.tree.state.classes
        assert len(classes) == len(service.objects)
        assert all(active.lineage for active in classes.values()), "it runs at feature level 1"

    def prepare(self, clients: list[Any]) -> list[bytes]:
        """The path that each client works on."""
        return [b"/cost-%d" % number for number in range(len(clients))]

    def _turn(self, turn: Any) -> None:
        entries = [entry for step in turn.persists for entry in step.entries]
        for _, data in turn.writes:
            check_answers(data, self.beginning)
        self.counts["turns"] += 1
        self.counts["writes"] += len(turn.writes)
        self.counts["messages"] += len({peer for peer, _, _ in turn.sends})
        self.counts["syncs"] += bool(turn.persists)
        self.counts["bytes sent"] += sum(len(payload) for _, _, payload in turn.sends)
        self.counts["bytes stored"] += sum(len(entry.payload) for entry in entries)

    def measure(self, connections: int, window: int, rounds: int = ROUNDS) -> dict[str, float]:
        """Per operation, after some rounds that nobody counts."""
        kind, clients = self.kind, self.trio.connect(connections)
        paths = self.prepare(clients)
        for path, client in zip(paths, clients, strict=True):
            self.trio.ask(client, create(path, VALUE))
            if kind == "KeyValue.get":
                self.trio.ask(client, object_call("KeyValue.set", path, 0))
        self.beginning = RESULT if "." in kind else b""
        for number in range(WARM_ROUNDS + rounds):
            chunks = [requests(kind, path, number * window, window) for path in paths]
            if number == WARM_ROUNDS:
                self.counts.clear()
            sys.settrace(self.trace if number >= WARM_ROUNDS else None)
            for (server, connection), chunk in zip(clients, chunks, strict=True):
                server.client_received(connection, chunk, self.trio.now_ms)
            self.trio.settle()
            sys.settrace(None)
        return self.per_operation(rounds * connections * window)


class CountingTeams(Counting):
    """The same with clients that log in, and work in the subtrees of their teams."""

    def __init__(self, kind: str, policy: Policy | None) -> None:
        super().__init__(kind, **teams.WITH_OPERATOR)
        self._policy = policy

    def prepare(self, clients: list[Any]) -> list[bytes]:
        (operator,), names = self.trio.connect(1), TEAMS[: len(clients)]
        for client, name in zip([operator, *clients], ["ops", *names], strict=True):
            self.trio.ask(client, auth("digest", ":".join(teams.login(name)).encode()))
            self.trio.ask(operator, create(f"/{name}".encode()))
        if self._policy is not None:
            request = access.set_policy(self._policy, ANY_OLDER)
            self.trio.ask(operator, Part(request.opcode, request.body))
            assert operator[0].service.tree.state.is_gated
        return [f"/{name}/cost".encode() for name in names]


def count_teams() -> dict[str, Any]:
    """Every workload of the nodes, by policy."""
    return {
        name: {
            key: CountingTeams(kind, policy).measure(*size, TEAM_ROUNDS)
            for key, policy in POLICIES.items()
        }
        for name, (kind, *size) in TEAM_WORKLOADS.items()
    }


async def measure_client(kind: str, tasks: int) -> dict[str, float]:
    """Per call. The work of asyncio is left out, since each version of Python has its own."""
    tracing = Tracing(lambda file: file.startswith(SOURCE))
    async with prompt_node.connected() as client:
        await prompt_node.call(client, kind, tasks, WARM_ROUNDS)
        sys.settrace(tracing.trace)
        await prompt_node.call(client, kind, tasks, ROUNDS)
        sys.settrace(None)
    return tracing.per_operation(ROUNDS * tasks)


def count_all() -> dict[str, dict[str, float]]:
    """Every workload on servers or a client of its own."""
    nodes = {name: Counting(kind).measure(*size) for name, (kind, *size) in WORKLOADS.items()}
    return nodes | {
        name: asyncio.run(measure_client(*workload)) for name, workload in CLIENT_WORKLOADS.items()
    }


def accepted(old: dict[str, Any], counts: dict[str, float], python: str) -> dict[str, Any]:
    """The new baseline of one workload.

    Instructions of other versions of Python stay if nothing else has changed; otherwise they are
    those of code that is gone, and these versions are checked by the other counts until somebody
    accepts with them too.
    """
    before = old.get("instructions", {})
    now = counts["instructions"]
    same = old == counts | {"instructions": before} and before.get(python, now) == now
    instructions = (before if same else {}) | {python: now}
    return counts | {"instructions": dict(sorted(instructions.items()))}


def accept(found: dict[str, dict[str, float]]) -> None:
    """Write the baseline."""
    old = json.loads(BASELINE.read_text(encoding="utf-8")) if BASELINE.exists() else {}
    new = {name: accepted(old.get(name, {}), counts, PYTHON) for name, counts in found.items()}
    BASELINE.write_text(json.dumps(new, indent=2) + "\n", encoding="utf-8")


def main() -> None:
    if os.environ.get("PYTHONHASHSEED") != "0":  # the order in sets may change what is done
        os.execve(sys.executable, [sys.executable, *sys.argv], os.environ | {"PYTHONHASHSEED": "0"})
    if "--teams" in sys.argv:
        print(json.dumps(count_teams(), indent=2))
        return
    found = count_all()
    if "--accept" in sys.argv:
        accept(found)
    print(json.dumps(found, indent=2))


if __name__ == "__main__":
    main()
