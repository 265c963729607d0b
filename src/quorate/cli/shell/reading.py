"""Read-only shell commands."""

from contextlib import suppress

import click

from quorate.cli.common.columns import print_table
from quorate.cli.shell.access import format_entry
from quorate.cli.shell.objects import object_in
from quorate.cli.shell.shell import Shell, data_for_json, describe
from quorate.client import EventKind, NoAuth, NoNode, Stat, Znode
from quorate.printable import printable

DEPTH_MAX = 64
_UNREADABLE = "no read permission"
_EVENT_TEXTS = {
    EventKind.CREATED: "created",
    EventKind.DELETED: "deleted",
    EventKind.CHANGED: "changed",
    EventKind.CHILDREN: "children changed",
    EventKind.MISSED: "may have changed (events were missed): read it again",
}


def _known(path: str, stat: Stat | None) -> Stat:
    if stat is None:
        raise NoNode(f"{path}: there is no such znode", path)
    return stat


@click.command("ls")
@click.option("-l", "is_long", is_flag=True, help="With size, version, children, time.")
@click.argument("path", default=".")
@click.pass_obj
def ls(shell: Shell, is_long: bool, path: str) -> None:
    """List a znode's children."""
    place = shell.path(path)
    names = shell.client.children(place)
    if not is_long:
        shell.answer("\n".join(names), path=place, children=names)
        return
    found: dict[str, Stat | None] = {}
    for name in names:
        try:
            if stat := shell.client.exists(shell.path(f"{place}/{name}")):
                found[name] = stat
        except NoAuth:
            found[name] = None
    if shell.as_json:
        stats = {name: stat._asdict() if stat else None for name, stat in found.items()}
        shell.answer("", path=place, children=stats)
        return
    rows = [_row(name, stat) for name, stat in found.items()]
    headings = ("name", "bytes", "version", "children", "modified (UTC)")
    print_table(headings, rows, right=headings[1:])


def _row(name: str, stat: Stat | None) -> tuple[str, ...]:
    if stat is None:
        return name, "?", "?", "?", _UNREADABLE
    return (
        name + ("*" if stat.is_ephemeral else "/" if stat.num_children else ""),
        str(stat.data_length),
        str(stat.version),
        str(stat.num_children),
        f"{stat.modified_at:%Y-%m-%d %H:%M:%S}",
    )


@click.command("tree")
@click.option("--depth", type=click.IntRange(1, DEPTH_MAX), default=3, show_default=True)
@click.argument("path", default=".")
@click.pass_obj
def tree(shell: Shell, depth: int, path: str) -> None:
    """Draw the subtree below a znode."""
    place = shell.path(path)
    found: dict[str, object] = {}
    lines = [place]
    _draw_subtree(shell, place, "", depth, lines, found)
    shell.answer("\n".join(lines), path=place, tree=found)


def _draw_subtree(
    shell: Shell, path: str, indent: str, depth: int, lines: list[str], found: dict[str, object]
) -> None:
    try:
        names = shell.client.children(path)
    except NoNode:  # gone since its parent was read
        if not indent:
            raise
        return
    for name in names:
        is_last = name == names[-1]
        lines.append(f"{indent}{'└── ' if is_last else '├── '}{name}")
        below: dict[str, object] = {}
        found[name] = below
        child = shell.path(f"{path}/{name}")
        try:
            if depth > 1:
                _draw_subtree(
                    shell, child, indent + ("    " if is_last else "│   "), depth - 1, lines, below
                )
            elif (stat := shell.client.exists(child)) is not None and stat.num_children:
                lines[-1] += f"  ({stat.num_children} more)"
        except NoAuth:
            lines[-1] += f"  ({_UNREADABLE})"
            found[name] = None


@click.command("get")
@click.option("-s", "with_stat", is_flag=True, help="With its versions and times.")
@click.argument("path")
@click.pass_obj
def get(shell: Shell, with_stat: bool, path: str) -> None:
    """Print a znode's data, raw in a pipe; an object as JSON."""
    place = shell.path(path)
    data, stat = shell.client.get(place)
    shell.print_data(place, data, stat, object_in(shell, place, data), with_stat=with_stat)


@click.command("stat")
@click.argument("path", default=".")
@click.pass_obj
def stat(shell: Shell, path: str) -> None:
    """Show a znode's versions, times, size and owner."""
    place = shell.path(path)
    found = _known(place, shell.client.exists(place))
    shell.answer(describe(found), path=place, stat=found._asdict())


@click.command("watch")
@click.option("-r", "recursive", is_flag=True, help="Include descendants.")
@click.option("--count", type=click.IntRange(min=1), help="Exit after this many events.")
@click.argument("path", default=".")
@click.pass_obj
def watch(shell: Shell, recursive: bool, count: int | None, path: str) -> None:
    """Print changes to a znode until Ctrl-C."""
    place = shell.path(path)
    left = count
    with shell.client.watch(place, recursive=recursive) as events:
        try:
            for event in events:
                shell.answer(
                    f"{event.path} {_EVENT_TEXTS[event.kind]}",
                    path=event.path,
                    kind=event.kind.value,
                    zxid=event.zxid,
                )
                if left is not None and (left := left - 1) == 0:
                    return
        except KeyboardInterrupt:
            return


@click.command("feed")
@click.option("--after", metavar="CURSOR", help="Resume after a cursor that it has printed.")
@click.argument("path", default=".")
@click.pass_obj
def feed(shell: Shell, after: str | None, path: str) -> None:
    """Print a subtree, then each change with its data, until Ctrl-C."""
    place = shell.path(path)
    with suppress(KeyboardInterrupt), shell.client.feed(place, after=after) as batches:
        for batch in batches:
            if shell.as_json:
                znodes = {name: _change_fields(znode) for name, znode in batch.znodes.items()}
                shell.answer("", is_reset=batch.is_reset, znodes=znodes, cursor=batch.cursor)
                continue
            lines = [f"reset   {place}"] if batch.is_reset else []
            lines += [_change_line(name, znode) for name, znode in batch.znodes.items()]
            lines.append(f"cursor  {batch.cursor}")
            # Escaped in a pipe too, where other people's text could pass for a line of its own.
            shell.answer("\n".join(map(printable, lines)))


def _change_fields(znode: Znode | None) -> dict[str, object] | None:
    return None if znode is None else {**data_for_json(znode.data), "stat": znode.stat._asdict()}


def _change_line(path: str, znode: Znode | None) -> str:
    if znode is None:
        return f"deleted {path}"
    try:
        return f"set     {path} {znode.data.decode()!r}"
    except UnicodeDecodeError:
        return f"set     {path} {znode.data!r}"


@click.command("acl")
@click.argument("path", default=".")
@click.pass_obj
def acl(shell: Shell, path: str) -> None:
    """Show a znode's access control list; `chacl` changes it."""
    place = shell.path(path)
    entries = [format_entry(entry) for entry in shell.client.get_acl(place).entries]
    shell.answer("\n".join(map(printable, entries)), path=place, acl=entries)


@click.command("cd")
@click.argument("path", default="/")
@click.pass_obj
def cd(shell: Shell, path: str) -> None:
    """Change the base of relative paths."""
    place = shell.path(path)
    with suppress(NoAuth):  # it exists, and its children may be readable
        _known(place, shell.client.exists(place))
    shell.place = place


@click.command("sync")
@click.pass_obj
def sync(shell: Shell) -> None:
    """Make later reads see all writes acknowledged so far."""
    shell.client.sync()


@click.command("whoami")
@click.pass_obj
def whoami(shell: Shell) -> None:
    """Show your identities and your session."""
    known = [f"{scheme}:{name}" for scheme, name in shell.client.whoami()]
    session, server = shell.client.session, shell.client.server
    lines = [*known, f"session {session.id:#x} on {server}, timeout {session.timeout_ms} ms"]
    shell.answer("\n".join(lines), identities=known, session=session.id, server=server)
