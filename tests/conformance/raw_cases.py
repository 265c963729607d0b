"""The table of raw requests that ``test_raw_comparison.py`` sends to a node and to ZooKeeper.

It is encoded without quorate's code. Each case gets a session and a subtree of its own, with the
znodes of ``FIXTURE``; ``ROOT`` in a request stands for that subtree.
"""

from base64 import b64encode
from collections.abc import Iterator
from hashlib import sha1
from itertools import product
from struct import pack
from typing import NamedTuple

ROOT = b"/case####"
OPCODES = {
    "create": 1, "delete": 2, "exists": 3, "getData": 4, "setData": 5, "getACL": 6, "setACL": 7,
    "getChildren": 8, "sync": 9, "ping": 11, "getChildren2": 12, "check": 13, "multi": 14,
    "create2": 15, "reconfig": 16, "checkWatches": 17, "removeWatches": 18, "createContainer": 19,
    "createTTL": 21, "multiRead": 22, "auth": 100, "setWatches": 101, "sasl": 102,
    "getEphemerals": 103, "getAllChildrenNumber": 104, "setWatches2": 105, "addWatch": 106,
    "whoAmI": 107, "closeSession": -11, "unknown": 999,
}  # fmt: skip


class Request(NamedTuple):
    verb: str
    body: bytes = b""
    xid: int = 7


Cases = Iterator[tuple[str, list[Request]]]


def text(value: bytes | None) -> bytes:
    return number(-1) if value is None else number(len(value)) + value


def number(value: int) -> bytes:
    return pack(">i", value)


def acl(*entries: tuple[int, bytes, bytes | None]) -> bytes:
    return number(len(entries)) + b"".join(
        number(bits) + text(scheme) + text(who) for bits, scheme, who in entries
    )


def world(bits: int) -> bytes:
    return acl((bits, b"world", b"anyone"))


OPEN = world(31)
BOB = (31, b"digest", b"bob:" + b64encode(sha1(b"bob:secret", usedforsecurity=False).digest()))
LEAF, PARENT, SECRET, MISSING = (
    ROOT + name for name in (b"/leaf", b"/parent", b"/secret", b"/new")
)
CHILD = PARENT + b"/child"


def create(
    path: bytes | None, flags: int = 0, access: bytes = OPEN, data: bytes | None = b"data"
) -> Request:
    return Request("create", text(path) + text(data) + access + number(flags))


def on(verb: str, path: bytes | None, value: int = -1) -> Request:
    """An ordinary request; ``value`` is its version, or its kind of watch."""
    if verb in ("create", "create2"):
        return Request(verb, create(path).body)
    rest = {
        **dict.fromkeys(("exists", "getData", "getChildren", "getChildren2"), b"\1"),
        **dict.fromkeys(("delete", "check"), number(value)),
        **dict.fromkeys(("addWatch", "checkWatches", "removeWatches"), number(abs(value))),
        "setData": text(b"changed") + number(value),
        "setACL": OPEN + number(value),
    }
    return Request(verb, text(path) + rest.get(verb, b""))


def multi(*parts: Request, verb: str = "multi") -> Request:
    body = b"".join(pack(">i?i", OPCODES[part.verb], False, -1) + part.body for part in parts)
    return Request(verb, body + pack(">i?i", -1, True, -1))


def auth(scheme: bytes = b"digest", secret: bytes = b"bob:secret") -> Request:
    return Request("auth", number(0) + text(scheme) + text(secret), -4)


FIXTURE = multi(
    *map(create, (ROOT, LEAF, PARENT, CHILD)),
    create(ROOT + b"/ephemeral", 1),
    create(SECRET, access=acl(BOB)),
)
PATHS = {
    "leaf": LEAF,
    "parent": PARENT,
    "secret": SECRET,
    "missing": MISSING,
    "ephemeral": ROOT + b"/ephemeral",
    "below-ephemeral": ROOT + b"/ephemeral/x",
    "below-secret": SECRET + b"/x",
    "below-missing": MISSING + b"/x",
    "umlaut": ROOT + "/ä ö".encode(),
    "three-dots": ROOT + b"/...",
    "bad-relative": ROOT[1:],
    "bad-trailing-slash": LEAF + b"/",
    "bad-double-slash": ROOT + b"//leaf",
    "bad-dot": ROOT + b"/.",
    "bad-dots": ROOT + b"/../x",
    "bad-nul": ROOT + b"/a\0",
    "bad-control": ROOT + b"/a\1",
    "bad-emoji": ROOT + "/\U0001f600".encode(),
    "bad-utf8": ROOT + b"/\xff",
    "null": None,
}
READS = ("exists", "getData", "getACL", "getChildren", "getChildren2", "getAllChildrenNumber")
WRITES = ("create", "create2", "delete", "setData", "setACL")
OTHERS = ("sync", "getEphemerals", "addWatch", "checkWatches", "removeWatches")


def _paths() -> Cases:
    for verb in (*READS, *WRITES, *OTHERS):
        for name, path in PATHS.items():
            yield f"path {verb} {name}", [on(verb, path)]
        yield f"truncated {verb}", [Request(verb, on(verb, LEAF).body[:-1])]
        yield f"padded {verb}", [Request(verb, on(verb, LEAF).body + bytes(5))]
    for verb, path in product(("create", "delete", "sync"), ("", "/", "/zookeeper")):
        yield f"system {verb} '{path}'", [on(verb, path.encode())]
    for verb in READS:
        yield f"system {verb} '/zookeeper'", [on(verb, b"/zookeeper")]
    yield "system getData ''", [on("getData", b"")]
    yield "system getEphemerals ''", [on("getEphemerals", b"")]


def _writes() -> Cases:
    for verb, flags in product(("create", "create2", "createContainer"), range(-1, 8)):
        yield f"flags {verb} {flags}", [Request(verb, create(MISSING, flags).body)]
    # No negative TTL: with a mode that has none, ZooKeeper 3.8.0 exits.
    for flags, ttl_ms in product((0, 1, 4, 5, 6), (0, 600_000, 1 << 40)):
        body = create(MISSING, flags).body + pack(">q", ttl_ms)
        yield f"ttl {flags} {ttl_ms}", [Request("createTTL", body)]
    for verb, version in product(("delete", "setData", "setACL"), (-2, -1, 0, 1, 2**31 - 1)):
        yield f"version {verb} {version}", [on(verb, LEAF, version)] * 2
    for name, data in {"null": None, "empty": b"", "large": bytes(1_000_000)}.items():
        yield f"data {name}", [create(MISSING, data=data), on("getData", MISSING)]
    yield "data too-large", [create(MISSING, data=bytes(1 << 20))]
    for name in ("", "a-", "."):
        made = create(PARENT + b"/" + name.encode(), 2)
        yield f"sequence '{name}'", [made, on("delete", CHILD), made, on("exists", PARENT)]


def _access() -> Cases:
    lists = {
        "empty": acl(),
        "null": number(-1),
        "twice": acl(BOB, BOB),
        "readable": acl(BOB, (1, b"world", b"anyone")),
        "extra-bits": world(255),
        "null-id": acl((31, b"auth", None)),
    }
    for entry in (
        *("world:bob", "auth:", "auth:x", "none:x", ":", "super:", "sasl:bob", "x509:CN=bob"),
        *("x509:bob", "digest:bob", "digest:bob:", "digest::x", "digest:a:b:c", "ip:127.0.0.1"),
        *("ip:127.0.0.0/8", "ip:192.0.2.0/24", "ip:127.0.0.1/33", "ip:127.1", "ip:::1", "ip:x"),
    ):
        scheme, _, who = entry.encode().partition(b":")
        lists[entry] = acl((31, scheme, who))
    for name, access in lists.items():
        steps = [create(MISSING, access=access), on("getACL", MISSING)]
        yield f"acl {name} anonymous", steps
        yield f"acl {name} authenticated", [auth(), *steps]
    for bits, verb in product((0, 1, 2, 4, 8, 16), (*READS, *WRITES, "check")):
        path = {"create": PARENT + b"/x", "create2": CHILD, "delete": CHILD}.get(verb, PARENT)
        step = multi(on(verb, path)) if verb == "check" else on(verb, path)
        yield (
            f"permission {verb} {bits}",
            [Request("setACL", text(PARENT) + world(bits) + number(-1)), step],
        )
    for claim in (
        "digest bob:secret",
        "digest bob:no",
        "digest bob",
        "digest ",
        "ip x",
        "world anyone",
        "sasl bob",
        "x509 x",
        "none x",
    ):
        yield (
            f"auth {claim}",
            [auth(*claim.encode().split(b" ")), Request("whoAmI"), on("getData", SECRET)],
        )


def _multis() -> Cases:
    parts = {
        "create": create(MISSING),
        "create2": on("create2", MISSING),
        "sequential": create(MISSING, 3),
        "below": create(MISSING + b"/x"),
        "delete": on("delete", LEAF),
        "not-empty": on("delete", PARENT),
        "set": on("setData", LEAF, 0),
        "check": on("check", LEAF, 0),
        "denied": on("setData", SECRET),
    }
    for first, second in product(parts, repeat=2):
        yield (
            f"multi {first} {second}",
            [on("addWatch", ROOT, 1), multi(parts[first], parts[second])],
        )
    for verb, name in product(("getData", "getChildren"), ("parent", "secret", "missing")):
        read = multi(on(verb, PATHS[name]), on("getData", LEAF), verb="multiRead")
        yield f"multiRead {verb} {name}", [read, on("setData", LEAF)]
    for verb in ("multi", "multiRead"):
        yield f"{verb} empty", [multi(verb=verb)]
        yield f"{verb} mixed", [multi(on("getData", LEAF), create(MISSING), verb=verb)]


def _watches() -> Cases:
    watches = {
        "exists": on("exists", PARENT),
        "data": on("getData", PARENT),
        "children": on("getChildren", PARENT),
        "persistent": on("addWatch", PARENT, 0),
        "recursive": on("addWatch", PARENT, 1),
    }
    changes = [
        *(on("setACL", PARENT), on("setData", PARENT), on("setData", CHILD)),
        *(on("delete", CHILD), on("delete", PARENT), create(PARENT), create(CHILD)),
    ]
    for first, second in product(watches, repeat=2):
        yield f"watch {first} {second}", [watches[first], watches[second], *changes]
    for verb, name, kind in product(("checkWatches", "removeWatches"), watches, range(1, 7)):
        yield f"{verb} {name} {kind}", [watches[name], on(verb, PARENT, kind), *changes]
    yield "addWatch mode", [on("addWatch", PARENT, 2)]
    yield "unreadable event", [on("exists", MISSING), create(MISSING, access=acl(BOB))]
    for kind, name, zxid in product(range(5), ("parent", "missing", "secret"), (0, 1 << 60)):
        lists = [number(0)] * (3 if kind < 3 else 5)
        lists[kind] = number(1) + text(PATHS[name])
        verb = "setWatches" if kind < 3 else "setWatches2"
        steps = [Request(verb, pack(">q", zxid) + b"".join(lists), -8), *changes, create(MISSING)]
        case = f"restore {kind} {name} {'current' if zxid else 'old'}"
        yield f"{case} anonymous", steps
        yield f"{case} authenticated", [auth(), *steps]
    yield "restore null", [Request("setWatches", pack(">qiii", 0, -1, -1, -1), -8)]
    twice = pack(">qi", 0, 1) + text(MISSING) + pack(">ii", 0, 1) + text(MISSING)
    yield "restore deleted twice", [Request("setWatches", twice, -8)]


def _special() -> Cases:
    for verb, xid in product(("ping", "whoAmI", "closeSession", "unknown"), (-2, 0, 7)):
        yield f"special {verb} {xid}", [Request(verb, xid=xid)]
    yield "special sasl", [Request("sasl", text(b""))]
    yield "special reconfig", [Request("reconfig", text(None) * 3 + pack(">q", -1))]


def handshake(
    version: int = 0,
    zxid: int = 0,
    timeout_ms: int = 20_000,
    session: int = 0,
    password: bytes | None = bytes(16),
    tail: bytes = b"\0",
) -> bytes:
    return pack(">iqiq", version, zxid, timeout_ms, session) + text(password) + tail


CASES = {
    name: steps
    for group in (_paths, _writes, _access, _multis, _watches, _special)
    for name, steps in group()
}
HANDSHAKES = {
    **{f"handshake version {n}": handshake(version=n) for n in (-1, 0, 1, 44)},
    **{f"handshake timeout {n}": handshake(timeout_ms=n) for n in (-1, 0, 1_500, 7_001, 2**31 - 1)},
    **{f"handshake password {n}": handshake(password=b"p" * n) for n in (0, 1, 15, 17, 200)},
    **{f"handshake tail {n}": handshake(tail=b"\1" * n) for n in (0, 1, 2, 50)},
    **{f"handshake expired {n}": handshake(session=1 << 40, password=b"p" * n) for n in (0, 5, 16)},
    "handshake own client": handshake(password=b"quorate client 1"),
    "handshake truncated": handshake()[:30],
    "handshake ahead new": handshake(zxid=1 << 60),
    "handshake ahead resumed": handshake(zxid=1 << 60, session=1 << 40),
}
