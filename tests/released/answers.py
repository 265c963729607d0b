"""Collects the answers of running nodes and of commands: admin pages, and JSON with all its keys.

An answer is recorded as its *shape*: every value is replaced by its kind, the elements of a list by
one with the keys of all, and an object whose keys are data by one with the key ``*``. Of a
question that must fail, the exit code or the HTTP status is recorded.
"""

import http.client
import json
import re
import shutil
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any

import quorate
from quorate.objects.shipped import Counter
from released.commands import printed, run
from released.offered import Facts
from released.stored import SUPER
from support.harness import PATIENCE, Cluster, Node, wait_until
from support.ports import HOST, free_ports

_OBJECTS = "quorate.objects.shipped:Counter"
_PAGES = (
    *("/live", "/livez", "/ready", "/readyz", "/status", "/metrics", "/metrics/zookeeper"),
    *("/cluster", "/commands", "/", "/locks"),
)
_POSTS = {"/cluster/transfer": {"to": 0}, "/cluster/change": {"priorities": {"2": 7}}}
_REFUSED = {
    "GET /nothing": None,
    'POST /cluster/change {"add": 1}': {"add": 1},
    'POST /cluster/transfer {"to": 9}': {"to": 9},
}
_WORDS = (
    *("ruok", "srvr", "stat", "conf", "envi", "isro", "wchs", "dirs", "hash", "gtmk"),
    *("cons", "dump", "wchc", "wchp", "crst", "srst"),
)
_COMMANDS = (
    *("status", "cluster status", "cluster members", "cluster transfer", "cluster prefer 1 5"),
    *("shell create /a-1 x", "shell ls -l /", "shell tree /", "shell get /a-1", "shell stat /a-1"),
    *("shell set /a-1 y", "shell acl /a-1", "shell chacl /a-1 world:anyone:cdrwa", "shell whoami"),
    *("shell rm /a-1", "import --from {servers}/zookeeper --to {servers}/copy --once"),
    *("check {history}", "log inspect --records {data}", "log verify {data}"),
    *("simulate run --clients 1 --duration 100ms --jobs 1",),
    *("simulate properties", "simulate faults"),
    *("shell call /counter Counter.add 2", "shell get /counter", "check {violation}"),
    *("snapshot status {backup}", "replay {recording} --objects {objects}"),
    *("serve --check --id 1 {addresses}", "simulate replay {scenario}", "cluster wait"),
    *("log find {data} /counter", "snapshot rewind --log {data} --until {index} --to {rewound}"),
    *("import --from-backup {backup} --path /counter --to {servers}/old --dry-run",),
    *("access user add ann {superuser}",),
    *("access user rotate ann {superuser}", "access user rotate ann --finish {superuser}"),
    *("access grant /ann sasl:ann --quota 1MiB,100 {superuser}", "access show {superuser}"),
    *("access revoke /ann sasl:ann {superuser}", "access user remove ann {superuser}"),
    *("access enable --dry-run {superuser}",),
)
_FAILING = (
    *("shell get /missing", "shell sing", "shell call /counter nothing", "cluster promote 9"),
    *("cluster add nonsense", "check {violation}", "check {scenario}", "log verify {recording}"),
    *("snapshot status {history}", "replay {history}", "simulate replay {history}", "lock /a"),
    *("serve --check --id 1 {addresses} --tick never", "access show", "log find {history} /"),
    *("access revoke /ann sasl:nobody {superuser}", "import --from-backup {history} --path /"),
)
_HISTORY = """{"type": "invoke", "process": 0, "function": "write", "value": 1}
{"type": "ok", "process": 0, "function": "write"}
"""
_VIOLATION = f"""{_HISTORY}{{"type": "invoke", "process": 0, "function": "read"}}
{{"type": "ok", "process": 0, "function": "read", "value": 2}}
"""
_SCENARIO = """quorate scenario 1
seed 1
workload locks
duration 200ms
client 1 at 0s lock /invoice hold=100ms
"""
_NAME = re.compile(r"[a-z_]\w*")
_KINDS = {str: "text", bool: "bool", int: "number", float: "number", type(None): "null"}


def answers(directory: Path) -> dict[str, Facts]:
    """Start three nodes in an empty directory, and ask each question once."""
    options = ["--log-format", "json", "--objects", _OBJECTS, "--super-digest", SUPER]
    with Cluster(directory, 3, [*options, "--four-letter-words", "*"]) as cluster:
        cluster.nodes[1].options += ["--record", str(directory / "recording")]
        cluster.start()
        return _of_nodes(cluster) | _of_commands(cluster, directory)


@contextmanager
def _busy(nodes: list[Node]) -> Iterator[None]:
    """Fill the lists of connections, watches, sessions, locks and objects."""
    with ExitStack() as stack:
        clients = [
            stack.enter_context(quorate.connect_sync(node.server, session_timeout_ms=40_000))
            for node in nodes
        ]
        clients[0].object("/counter", Counter).add()
        clients[0].ensure("/lock")
        for client in clients:
            client.create("/lock/of-a-session__lock__", b"note", ephemeral=True, sequential=True)
            stack.enter_context(client.watch("/"))
        for client in clients:
            client.sync("/")
        yield


def _of_nodes(cluster: Cluster) -> dict[str, Facts]:
    nodes = list(cluster.nodes.values())
    found: dict[str, Facts] = {}
    with _busy(nodes):
        listed = re.findall(r'href="(/commands/\w+)"', _ask(nodes[0], "/commands")[1])
        for path in (*_PAGES, *listed):
            pages = [_ask(node, path) for node in nodes]
            found[f"GET {path}"] = {"type": pages[0][0]}
            if pages[0][0] == "application/json":
                found[f"GET {path}"]["keys"] = shape([json.loads(body) for _, body in pages])
    for path, content in _POSTS.items():
        answer = json.loads(_ask(nodes[0], path, content)[1])
        found[f"POST {path}"] = {"keys": shape([answer])}
    metrics = "".join(_ask(node, "/metrics/zookeeper")[1] for node in nodes)
    kinds = dict(re.findall("^# TYPE (.*) (.*)$", metrics, re.MULTILINE))
    found["GET /metrics/zookeeper"]["keys"] = kinds
    lines = "".join(node.word("mntr") for node in nodes).splitlines()
    found["mntr"] = {"keys": shape([{line.split("\t")[0]: ""} for line in lines])}
    found["log line"] = {"keys": shape([_started(node) for node in nodes])}
    for word in _WORDS:
        if nodes[0].word(word) not in ("", nodes[0].word("none")):
            found[word] = {}
    for question, content in _REFUSED.items():
        found[question] = {"code": _answered(nodes[0], question.split()[1], content)[0]}
    return found


def _of_commands(cluster: Cluster, directory: Path) -> dict[str, Facts]:
    admin = ",".join(f"{HOST}:{node.admin_port}" for node in cluster.nodes.values())
    environ = {"QUORATE_SERVERS": cluster.servers, "QUORATE_ADMIN": admin}
    places = {name: directory / name for name in ("data", "backup", "recording", "rewound")}
    for name, text in {"history": _HISTORY, "violation": _VIOLATION, "scenario": _SCENARIO}.items():
        places[name] = directory / name
        places[name].write_text(text)
    saved = run(f"snapshot save {places['backup']}", environ)
    assert saved.exit_code == 0, saved.output
    # Stopped, so that its directory and its recording are whole while commands read them.
    first = cluster.nodes[1]
    assert first.terminate() == 0
    shutil.copytree(first.data, places["data"])
    first.options = list(cluster.options)
    cluster.start()
    listen, peer = (f"{HOST}:{port}" for port in free_ports(2))
    fields = places | {
        "servers": cluster.servers,
        "objects": _OBJECTS,
        "index": printed(f"log inspect {places['data']}")["log"]["last_index"] - 1,
        "superuser": "--auth super:test",
        "addresses": f"--data {directory / 'new'} --listen {listen} --cluster 1={peer}",
    }
    found: dict[str, Facts] = {}
    for command in _COMMANDS:
        group, _, rest = command.format(**fields).partition(" ")
        line = f"shell --json {rest}" if group == "shell" else f"{group} {rest} --json"
        output = _succeeded(line, environ, int(command in _FAILING))
        is_one = output.startswith(("{\n", "[\n"))
        objects = list(map(json.loads, [output] if is_one else output.splitlines()))
        if command.startswith("simulate replay"):
            objects[0]["outcome"].pop("figures", None)  # its keys say what happened in this run
        found[f"quorate {command} --json"] = {"keys": shape(objects)}
    for command in _FAILING:
        found[f"quorate {command}"] = {"code": run(command.format(**fields), environ).exit_code}
    return found


def shape(values: Sequence[Any]) -> Any:
    """The merged shape of several answers to one question."""
    if objects := [value for value in values if isinstance(value, dict)]:
        names = dict.fromkeys(name for found in objects for name in found)
        if not all(_NAME.fullmatch(name) for name in names):
            return {"*": shape([value for found in objects for value in found.values()])}
        return {name: shape([found[name] for found in objects if name in found]) for name in names}
    if lists := [value for value in values if isinstance(value, list)]:
        elements = [element for found in lists for element in found]
        return [shape(elements)] if elements else []
    return "|".join(sorted({_KINDS[type(value)] for value in values}))


def _started(node: Node) -> Any:
    """The line of a node's log that says that it has started."""
    lines = map(json.loads, node.log.splitlines())
    return next(line for line in lines if line["event"] == "node_started")


def _ask(node: Node, path: str, content: object = None) -> tuple[str, str]:
    """Type and body of a page; with content it is a POST."""
    status, kind, body = _answered(node, path, content)
    assert status in (200, 202), f"{path}: {status} {body}"
    return kind, body


def _answered(node: Node, path: str, content: object) -> tuple[int, str, str]:
    """Asks again, as programs do, while leadership changes or another change is in progress."""

    def final() -> tuple[int, str, str] | None:
        found = _ask_once(node, path, content)
        is_temporary = found[0] == 409 and json.loads(found[2]).get("retry")
        return None if is_temporary or found[0] in (503, 504) else found

    return wait_until(final, PATIENCE, f"{path} answers")


def _ask_once(node: Node, path: str, content: object) -> tuple[int, str, str]:
    connection = http.client.HTTPConnection(HOST, node.admin_port, timeout=PATIENCE)
    try:
        if content is None:
            connection.request("GET", path)
        else:
            headers = {"Content-Type": "application/json"}
            connection.request("POST", path, json.dumps(content), headers)
        answer = connection.getresponse()
        return answer.status, answer.headers.get_content_type(), answer.read().decode()
    finally:
        connection.close()


def _succeeded(command: str, environ: dict[str, str], code: int) -> str:
    """What a command prints. Those about members are refused during a transfer of leadership."""
    if not command.startswith(("cluster ", "status ")):
        done = run(command, environ)
        assert done.exit_code == code, f"{command}: {done.output} {done.exception}"
        return done.stdout
    results = []

    def is_done() -> bool:
        run("cluster wait --timeout 30s", environ)
        results.append(run(command, environ))
        return results[-1].exit_code == code

    with suppress(TimeoutError):
        wait_until(is_done, PATIENCE, command)
    assert results[-1].exit_code == code, f"{command}: {results[-1].output}"
    return results[-1].stdout
