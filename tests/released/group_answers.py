"""Collects what ``answers.py`` does for groups, machines, actors, jobs and merging values."""

import asyncio
import json
import re
from pathlib import Path
from types import ModuleType
from typing import Any

import quorate
from released.answers import shape
from released.commands import printed, run
from released.offered import Facts
from released.stored_application import CLASSES, copy_club, hosting, imported_club, write_part
from support.dying_client import die_before, place_accounts
from support.groups import Groups
from support.harness import Node, run_quorate
from support.machines import Machines
from support.ports import HOST

_COMMANDS = {
    "jobs /app": 1,  # its last run has failed
    "jobs history /app/moved/job": 0,
    "jobs pause /app/moved/job": 0,
    "jobs resume /app/moved/job": 0,
    "actors list": 0,
    "actors keys Patron": 0,
    "actors show Patron app-ann": 0,
    "actors show Patron app-bob": 0,
    "actors show Patron app-cay": 0,
    "actors failed": 0,
    "actors retry --all": 0,
    "actors drop {stuck}": 0,
    "groups spread /wide": 0,
    "groups place /far --to 2": 0,
    "groups move /wide --ranges 0-9 --to 2": 0,
    "groups address 2 {second} --secret-file {secret}": 0,
    "groups show": 0,
    "snapshot status {backup_of_groups}": 0,
    "calm {classes}:Visits": 1,
    "simulate situations": 0,
}
"""With their exit codes."""

_WITH_PROCESSES = (
    *("actors call Patron dan add 5 --idempotency-key once", "actors delete Patron dan"),
    *("jobs run /open",),
)
"""These need a worker, or a process that has the job open."""

_FAILING = (
    *("jobs pause /wide", "actors keys Nobody"),
    *("jobs /wide", "actors show Nobody ann", "actors retry Patron-1-f9"),
    *("groups place /far --to 9", "groups remove 1 --secret-file {secret}", "calm {classes}:Till"),
    *("learn nothing", "simulate run --journal {classes}"),
)


def group_answers(directory: Path) -> dict[str, Facts]:
    """Start two groups, and then a machine, in an empty directory, and ask each question once."""
    copy_club(directory)
    audit = directory / "audit"
    with Groups(directory, options=hosting(directory)) as groups, imported_club(directory) as club:
        groups.nodes[0].options += ["--audit-log", str(audit), "--audit-data", "on"]
        groups.start()
        with quorate.connect_sync(groups.servers) as client:
            place_accounts(client)
            write_part(client, groups.servers, club, "app").close()
        found = asyncio.run(_with_worker(groups, club)) | _of_commands(groups, directory)
        die_before("decide", groups.servers, groups.nodes[0])
        shown = printed(f"groups show --servers {groups[2].servers}", code=1)
        found["quorate groups show --json, in a transaction"] = _keys(shown)
        found["GET /status, its group"] = _keys(groups.nodes[1].status()["group"])
    found["audit line"] = _keys(*map(json.loads, audit.read_text().split("\n")[:-1]))
    return found | _of_machine(directory)


def _keys(*values: Any) -> Facts:
    return {"keys": shape(values)}


def _of_page(nodes: list[Node], path: str) -> Facts:
    return _keys(*(json.loads(node.page(path)[1]) for node in nodes))


def _of_metrics(text: str) -> Facts:
    return {"keys": dict(re.findall("^# TYPE (.*) (.*)$", text, re.MULTILINE))}


async def _with_worker(groups: Groups, club: ModuleType) -> dict[str, Facts]:
    async with (
        quorate.connect(groups.servers) as client,
        quorate.worker(client, [club.Patron]) as worker,
        client.job("/open", lambda _: None, cron="@yearly"),
    ):
        await client.actor("app-ann", club.Patron).get()
        found = {f"GET {at}": _of_page(groups.nodes, at) for at in ("/jobs", "/actors", "/shards")}
        for command in _WITH_PROCESSES:
            words = (*command.split(), "--json", "--servers", groups.servers)
            done = await asyncio.to_thread(run_quorate, *words)
            assert done.returncode == 0, done.stderr
            found[f"quorate {command} --json"] = _keys(json.loads(done.stdout))
        return found | {"metrics of a worker": _of_metrics(worker.metrics())}


def _of_commands(groups: Groups, directory: Path) -> dict[str, Facts]:
    admin = ",".join(f"{HOST}:{node.admin_port}" for node in groups.nodes)
    environ = {"QUORATE_SERVERS": groups.servers, "QUORATE_ADMIN": admin}
    saved = run(f"snapshot save {directory / 'backup'}", environ)
    assert saved.exit_code == 0, saved.output
    failed = printed("actors failed", environ)["failed"]
    fields = {
        "stuck": next(each["name"] for each in failed if each["key"] == "app-cay"),
        "second": groups[2].servers,
        "secret": groups.secret_file,
        "backup_of_groups": directory / "backup",
        "classes": directory / CLASSES,
    }
    found = {
        f"quorate {command} --json": _keys(printed(command.format(**fields), environ, code))
        for command, code in _COMMANDS.items()
    }
    for command in _FAILING:
        found[f"quorate {command}"] = {"code": run(command.format(**fields), environ).exit_code}
    return found


def _of_machine(directory: Path) -> dict[str, Facts]:
    with Machines(directory, 1, 2, "--replicas", "1") as machines:
        machines.start()
        environ = {"QUORATE_SERVERS": machines.servers, "QUORATE_SECRET_FILE": str(machines.secret)}
        found = {
            "GET /status": _keys(machines.wait_whole()),
            "GET /metrics": _of_metrics(machines.page("m1", "/metrics").decode()),
            "GET /metrics/targets": _keys(json.loads(machines.page("m1", "/metrics/targets"))),
        }
        for command in ("groups show", "groups drain m1 --undo"):
            found[f"quorate {command} --json"] = _keys(printed(command, environ))
    return {f"{question}, of a machine": facts for question, facts in found.items()}
