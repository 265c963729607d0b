"""Collects the answers of running nodes and of commands: admin pages, and JSON with all its keys.

An answer is recorded as its *shape*: every value is replaced by its kind, the elements of a list by
one with the keys of all, and an object whose keys are data by one with the key ``*``.
"""

from __future__ import annotations

import http.client
import json
import re
import shutil
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from click.testing import CliRunner

import quorate
from quorate.cli.main import cli
from released.offered import Facts
from support.harness import Cluster, Node, wait_until
from support.ports import HOST

_PAGES = (
    *("/live", "/livez", "/ready", "/readyz", "/status", "/metrics", "/metrics/zookeeper"),
    *("/cluster", "/commands"),
)
_POSTS = {"/cluster/transfer": {"to": 0}, "/cluster/change": {"priorities": {"2": 7}}}
_COMMANDS = (
    *("status", "cluster status", "cluster members", "cluster transfer", "cluster prefer 1 5"),
    *("shell create /a-1 x", "shell ls -l /", "shell tree /", "shell get /a-1", "shell stat /a-1"),
    *("shell set /a-1 y", "shell acl /a-1", "shell chacl /a-1 world:anyone:cdrwa", "shell whoami"),
    *("shell rm /a-1", "import --from {servers}/zookeeper --to {servers}/copy --once"),
    *("check {history}", "log inspect --records {data}", "log verify {data}"),
    *("simulate run --clients 1 --duration 100ms --jobs 1",),
    *("simulate properties", "simulate faults"),
)
_HISTORY = """{"type": "invoke", "process": 0, "function": "write", "value": 1}
{"type": "ok", "process": 0, "function": "write"}
"""
_NAME = re.compile(r"[a-z_]\w*")
_KINDS = {str: "text", bool: "bool", int: "number", float: "number", type(None): "null"}


def answers(cluster: Cluster, directory: Path) -> dict[str, Facts]:
    """Ask each question once; returns facts by question.

    Args:
        cluster: three nodes that serve, and log as JSON.
        directory: for files that are needed meanwhile.
    """
    nodes = list(cluster.nodes.values())
    found: dict[str, Facts] = {}
    with ExitStack() as clients:
        for node in nodes:  # fills the lists of connections, watches and sessions
            client = clients.enter_context(quorate.connect_sync(node.server))
            client.create("/of-a-session-", ephemeral=True, sequential=True)
            clients.enter_context(client.watch("/"))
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
    words = "".join(node.word("mntr") for node in nodes).splitlines()
    found["mntr"] = {"keys": shape([{line.split("\t")[0]: ""} for line in words])}
    found["log line"] = {"keys": shape([_started(node) for node in nodes])}
    shutil.copytree(nodes[0].data, directory / "data")
    (directory / "history").write_text(_HISTORY)
    places = {
        "servers": cluster.servers,
        "data": directory / "data",
        "history": directory / "history",
    }
    admin = ",".join(f"{HOST}:{node.admin_port}" for node in nodes)
    environ = {"QUORATE_SERVERS": cluster.servers, "QUORATE_ADMIN": admin}
    for command in _COMMANDS:
        objects = list(_run(command.format(**places), environ))
        found[f"quorate {command} --json"] = {"keys": shape(objects)}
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
    """Type and body of a page; with content it is a POST.

    503 is asked again, as programs do: leadership may just have changed.
    """
    status, kind, body = wait_until(
        lambda: (found := _ask_once(node, path, content))[0] != 503 and found, 10, f"{path} answers"
    )
    assert status in (200, 202), f"{path}: {status} {body}"
    return kind, body


def _ask_once(node: Node, path: str, content: object) -> tuple[int, str, str]:
    connection = http.client.HTTPConnection(HOST, node.admin_port, timeout=5)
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


def _run(command: str, environ: dict[str, str]) -> Iterator[Any]:
    """The JSON that a command prints: one value, or one a line."""
    group, *words = command.split()
    arguments = [group, "--json", *words] if group == "shell" else [group, *words, "--json"]
    done = CliRunner().invoke(cli, arguments, env=environ)
    assert done.exit_code == 0, f"{command}: {done.output} {done.exception}"
    is_one = done.stdout.startswith(("{\n", "[\n"))
    yield from map(json.loads, [done.stdout] if is_one else done.stdout.splitlines())
