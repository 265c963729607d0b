"""Stores the directories of single nodes that were killed in a state which is hard to replay.

    .venv/bin/python tests/released/stored_killed.py COMMIT [CASE]...

writes the archives that ``COMMIT/killed/`` lacks. Nodes and clients (``killed_writes.py``) run that
release from git, so a case can be added at any time. Each archive has the directory, the classes
(``stored_office.py``), and ``expected.json``:

    objects     what the node needs as ``--objects``
    level       the feature level at the kill
    behaviours  of each class, as ``/status`` had them
    zxid        the last one, with the ``digest`` of the tree
    znodes      data, Stat and ACL of each znode
    values      the fields of each object
"""

import json
import re
import secrets
import shutil
import subprocess
import sys
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

import quorate
from released.stored import Listing, StoredCluster, listing, pack, wait_audited
from released.stored_objects import values
from support.harness import PATIENCE, environment, wait_until
from support.ports import HOST
from support.releases import release_environ

CLASSES = "office.py"
_HERE = Path(__file__).parent
_OWN = f"{{directory}}/{CLASSES}:Checked,Plain,Declared"
_PATHS = ("/checked", "/plain", "/declared")


def znodes(servers: str) -> Listing:
    """All but those of the nodes."""
    with quorate.connect_sync(servers, auth=("super", "test"), session_timeout_ms=40_000) as client:
        return {path: it for path, it in listing(client).items() if "/zookeeper" not in path}


class Recording:
    """One node of a release, and what is expected of its directory."""

    def __init__(self, cluster: StoredCluster, commit: str) -> None:
        self.cluster, self.node = cluster, cluster.nodes[1]
        self.node.environ = release_environ(commit)
        self.expected: dict[str, Any] = {}
        tokens = cluster.directory / "tokens"  # under a policy, a backup needs one
        tokens.touch(0o600)
        tokens.write_text(f"ops:{secrets.token_hex(32)}\n")
        self._token = ["--admin-token-file", str(tokens)]
        self._options = [*self.node.options, *self._token]
        shutil.copy(_HERE / "stored_office.py", cluster.directory / CLASSES)
        shutil.copy(_HERE / "killed_writes.py", cluster.directory)

    def start(self, level: int, objects: str = "") -> None:
        """Start it, or restart it cleanly, and wait until it has this level."""
        if self.node.is_running:
            assert self.node.terminate() == 0
        self.node.options = [*self._options, "--feature-level-max", str(level)]
        if objects:
            self.node.options += ["--objects", objects.format(directory=self.cluster.directory)]
        self.expected |= {"objects": objects, "level": level}
        self.node.start()
        self.cluster.wait_serving()
        wait_until(lambda: self.node.status()["feature_level"] == level, PATIENCE, "the level")
        wait_audited(self.node)

    def begin(self, step: str, *arguments: str) -> subprocess.Popen[bytes]:
        program = self.cluster.directory / "killed_writes.py"
        return subprocess.Popen(
            [sys.executable, program, step, self.node.server, *arguments],
            env=environment() | self.node.environ,
            stdout=subprocess.PIPE,
        )

    def write(self, step: str, *arguments: str) -> None:
        with self.begin(step, *arguments) as process:
            self.expected |= json.loads(process.stdout.read())

    def snapshot(self) -> None:
        admin = ("--admin", f"{HOST}:{self.node.admin_port}", *self._token)
        command = ["snapshot", "save", self.cluster.directory / "backup", *admin]
        environ = environment() | self.node.environ
        subprocess.run([sys.executable, "-m", "quorate", *command], env=environ, check=True)

    def kill(self, *objects: str) -> None:
        """Note the state, and kill the node once it has sealed all calls."""
        self.expected["znodes"] = znodes(self.node.server)
        self.expected["values"] = values(self.node.server, objects) if objects else {}
        wait_audited(self.node)
        zxid, digest = self.node.word("hash").split(": ")
        classes = self.node.status().get("objects", ())
        self.expected |= {"zxid": int(zxid, 16), "digest": digest.strip()}
        self.expected["behaviours"] = {each["name"]: each["behaviour"] for each in classes}
        self.node.kill()


def throttled(it: Recording) -> None:
    """The log has calls of a shipped ``Queue`` that rested, and does not say which."""
    it.start(3, "quorate.objects.shipped:Queue")
    it.write("long_queue")
    it.snapshot()
    it.write("busy_queue")
    it.kill()


def level_1(it: Recording) -> None:
    """The snapshot and the log have calls of users' classes, of which one was refused."""
    it.start(1, _OWN)
    it.write("calls")
    it.snapshot()
    it.write("overdraft")
    it.write("calls")
    it.kill(*_PATHS)


def level_2(it: Recording) -> None:
    """The log has calls of users' classes, and their seals."""
    it.start(2, _OWN)
    it.write("calls")
    it.snapshot()
    it.write("calls")
    it.kill(*_PATHS)


def behaviour_1(it: Recording) -> None:
    """The cluster has risen from level 1 to 3, and its classes have kept their behaviour."""
    it.start(1, _OWN)
    it.write("calls")
    it.start(3, _OWN)
    it.write("overdraft")
    it.write("calls")
    it.kill(*_PATHS)


def refused_at_level_0(it: Recording) -> None:
    """The log has risen to level 3, and still begins with writes that level 0 has refused."""
    it.start(0)
    it.write("refused_writes")
    it.start(3)
    it.write("plain_write")
    it.kill()


def policy(it: Recording) -> None:
    """The snapshot has an enabled policy and a team's work, and the log has more of both."""
    it.start(3)
    it.write("teams")
    it.snapshot()
    it.write("changes_of_teams")
    it.kill()


def unsealed(it: Recording) -> None:
    """The log of level 2 ends with a call that has no seal. ``/plain`` then sums up to 42."""
    it.start(2, _OWN)
    it.write("calls")
    wait_audited(it.node)
    it.write("call_and_kill", str(it.node.process.pid))
    it.node.wait()


def hanging(it: Recording) -> None:
    """The log of level 2 ends with a call that never returns. ``/plain`` sums up to 40."""
    it.start(2, _OWN)
    it.write("calls")
    wait_audited(it.node)
    with it.begin("hang") as caller:
        named = wait_until(
            lambda: re.search(r"--skip-calls[ =](\w[\w.:-]*\w)", it.node.log), PATIENCE, "the id"
        )
        caller.kill()
    it.expected["call"] = named[1]
    it.node.kill()


CASES = (throttled, level_1, level_2, behaviour_1, refused_at_level_0, policy, unsealed, hanging)


def store_killed(commit: str, names: list[str]) -> None:
    """Write the archives that are missing: all, or those with these names."""
    folder = _HERE / commit / "killed"
    folder.mkdir(exist_ok=True)
    for case in CASES:
        archive = folder / f"{case.__name__}.zip"
        if archive.exists() or (names and case.__name__ not in names):
            continue
        with TemporaryDirectory() as name, StoredCluster(Path(name), (1,)) as cluster:
            recording = Recording(cluster, commit)
            case(recording)
            Path(name, "expected.json").write_text(json.dumps(recording.expected))
            source = Path(recording.node.environ["PYTHONPATH"])
            pack(Path(name), archive, CLASSES, "expected.json", source=source)


if __name__ == "__main__":
    store_killed(sys.argv[1], sys.argv[2:])
