"""One replica that is snapshotted, restored and restarted, and tells what its callers saw.

As a program it reads stories of ``class_grammar.py``, one a line, and prints a line for each:

    python -m support.story_replica NUMBER DIRECTORY
"""

import gc
import json
import sys
import traceback
from collections.abc import Callable
from pathlib import Path
from random import Random
from typing import Any

from quorate.client.core import requests
from quorate.client.core.recipes import calls
from quorate.errors import CallFailed
from quorate.objects import classes as registration
from quorate.objects import wire
from quorate.objects.classes import register
from quorate.protocol.zookeeper import REPLY_HEADER
from quorate.protocol.zookeeper_client import Part
from quorate.tree.objects.audits import MARK, Audit
from quorate.tree.objects.classes import switch_to
from quorate.tree.tree import Tree
from support.carried_objects import shadow
from support.class_grammar import PATHS, Story
from support.object_replicas import DATE_MS, OWNER, host_with
from support.plain_objects import FAILED, PARKED, Foreign, described, load, raised

STEP_MS = 10_000
"""The log time of each entry: so long that no method has to rest."""


class Replica:
    """A tree with its last snapshot and the log since. It starts with the first of the classes.

    Until it is restarted, each command is also run as at feature level 3, and must do the same.

    Attributes:
        notes: the bytes of all answers, and the hashes of all audits.
    """

    def __init__(self, *classes: type) -> None:
        self.classes = classes
        self.tree = Tree(host=host_with(*classes))
        shadow(self.tree)
        self.time_ms, self.date_ms = 0, DATE_MS
        self.notes: list[str] = []
        self.has_doubted = False
        self._saved = list(self.tree.snapshot())
        self._log: list[tuple[int, int, Callable[[Tree, int], Any], Any]] = []
        self._parked: dict[int, tuple[str, str]] = {}
        self.session = self._write(
            lambda tree, _: tree.open_session(bytes(16), 9_000, OWNER, ()).session_id
        )
        self.switch(classes[0])

    def _write(self, entry: Callable[[Tree, int], Any]) -> Any:
        self.time_ms += STEP_MS
        self.tree.begin_batch(self.time_ms)
        result = entry(self.tree, self.date_ms)
        self._log.append((self.time_ms, self.date_ms, entry, result))
        return result

    def save(self) -> None:
        self._saved, self._log = list(self.tree.snapshot()), []

    def restart(self) -> None:
        """Restore the last snapshot into a new tree, and replay the log."""
        self.tree = Tree(host=host_with(*self.classes))
        self.tree.restore(self._saved)
        self.tree.bind_classes()
        for time_ms, date_ms, entry, result in self._log:
            self.tree.begin_batch(time_ms)
            assert entry(self.tree, date_ms) == result, "the replay differs"

    def switch(self, cls: type) -> None:
        """Run this class from now on, and try the parked calls as a leader would."""
        self.kind = register(cls, is_checked=False)
        run = switch_to(self.tree.state, self.kind, 1)
        self._write(lambda tree, date_ms: tree.switch(run, 1, date_ms))
        for path, znode in sorted(self.tree.state.objects.items()):
            if znode.children:
                self._write(lambda tree, date_ms, path=path: tree.wake(path, date_ms))

    def mark(self) -> None:
        def entry(tree: Tree, date_ms: int) -> str:
            tree.audit(Audit(MARK, 0, tuple(sorted(tree.state.objects))), date_ms)
            return f"audit {b''.join(tree.host.marked.hashes).hex()} {tree.digest()}"

        self.notes.append(self._write(entry))
        self.has_doubted |= bool(self.tree.host.doubts)

    def _send(self, request: requests.Request[Any]) -> Any:
        frame = Part(request.opcode, request.body).frame(1)

        def entry(tree: Tree, date_ms: int) -> bytes:
            out: list[bytes] = []
            if request.kind is requests.Kind.WRITE:
                tree.apply_frames(self.session, OWNER, frame, date_ms, out)
            else:
                self.time_ms += STEP_MS
                tree.host.time_ms, tree.host.date_ms = self.time_ms, date_ms
                tree.read(tree.sessions[self.session], frame, None, out)
            return out[0]

        is_write = request.kind is requests.Kind.WRITE
        reply = self._write(entry) if is_write else entry(self.tree, self.date_ms)
        value, error = request.read(REPLY_HEADER.unpack_from(reply)[3], reply)
        if error:
            raise error
        return value

    def call(
        self, path: str, name: str, args: tuple[Any, ...], kwargs: dict[str, Any], token: int
    ) -> str:
        method = self.kind.interface.methods[name]
        where = (path.encode(), path, self.kind.name.encode(), method.encode(args, kwargs))
        answer = self._send(
            calls.query(*where) if method.is_query else calls.command(*where, token)
        )
        if answer[:1] == wire.PARKED:
            self._parked[token] = (f"{path}/{answer[1:].decode()}", name)
        return self._outcome(name, answer)

    def _outcome(self, name: str, answer: bytes) -> str:
        self.notes.append(repr(answer))
        if answer[:1] == wire.PARKED:
            return PARKED
        try:
            return f"returned {described(self.kind.interface.methods[name].read(answer))}"
        except CallFailed as error:
            return f"{FAILED} ({error})"
        except Exception as error:
            return raised(error)

    def answer(self, token: int) -> str:
        """The outcome of a call that was parked."""
        path, name = self._parked[token]
        return self._outcome(name, self._send(requests.get(path.encode(), path)).data)

    def state(self, path: str) -> str:
        instance = self.tree.host.instances.get(path.encode())
        if instance is None:
            return "nothing"
        it = instance.current().live_object()
        try:
            return "lost" if instance.is_lost or self.has_doubted else described(it)
        except Foreign as error:
            return f"holds {error}"


def replicated(story: Story, number: int, directory: Path) -> tuple[list[str], list[str]]:
    """The outcomes of calls and the states, and the replica's notes.

    Replica 0 never stops. Replica 1 is often restored, and replica 2 often replays a long log.
    """
    names = (f"story_{story.seed}_{version}" for version in range(len(story.texts)))
    classes = [load(text, directory, next(names)).Shop for text in story.texts]
    replica, random = Replica(*classes), Random(story.seed * 3 + number)
    saving, restoring, restarting = ((0, 0, 0), (0.03, 0.2, 0.03), (0.05, 0.02, 0.08))[number]
    seen, parked = [], []
    for token, (what, *details) in enumerate(story.steps, 1):
        replica.date_ms = DATE_MS + token * STEP_MS
        if what == "switch":
            replica.switch(classes[details[0]])
        elif what == "mark":
            replica.mark()
        else:
            path, name, *args = details
            seen.append(replica.call(path, name, tuple(args), {}, token))
            parked += [token] * (seen[-1] == PARKED)
            if number == 0:  # the others may leave loading and rebuilding to a later step
                seen.append(replica.state(path))
        is_restored = random.random() < restoring
        if is_restored or random.random() < saving:
            replica.save()
        if is_restored or random.random() < restarting:
            replica.restart()
    replica.mark()
    seen += [*map(replica.answer, parked), *map(replica.state, PATHS)]
    return seen, replica.notes


def main() -> None:
    # Registration takes most of the time, and half of that goes to advice that nobody reads here.
    registration.Source = registration.findings = lambda *_, **__: []
    for line in sys.stdin:
        gc.freeze()  # the classes of earlier stories stay in caches
        try:
            result = replicated(Story(*json.loads(line)), int(sys.argv[1]), Path(sys.argv[2]))
        except Exception:
            result = ([traceback.format_exc()], [])
        print(json.dumps(result), flush=True)


if __name__ == "__main__":
    main()
