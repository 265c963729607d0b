"""DNS from packet to packet, on the tree of real servers; its settings and URLs."""

import asyncio
import socket
import subprocess
import sys
from contextlib import suppress
from ipaddress import ip_address
from random import Random
from types import SimpleNamespace

import dns.message
import pytest
from dns.flags import AA, RA, TC
from dns.rcode import Rcode

from quorate.client.config.hosts import read_hosts
from quorate.errors import SettingsError, UsageError
from quorate.node.listeners import dns as listening
from quorate.node.listeners import dns_messages
from quorate.node.listeners.dns_messages import Responder
from quorate.node.settings.sources import load_settings
from quorate.protocol.zookeeper_client import create, delete, encode_acl, multi, set_acl, set_data
from quorate.service.dns import RateLimit, Zone, node_note
from support.harness import environment
from support.names import WEB, malformed, texts
from support.server_trio import Trio

PRIVATE = encode_acl((31, "ip", "127.0.0.1"), (30, "world", "anyone"))
PUBLIC = encode_acl((31, "world", "anyone"))
NODES = {1: b"10.1.0.1:2181", 2: b"10.1.0.2:2182", 3: b""}
FLAGS = {"id": "1", "data": "data", "dns_listen": "127.0.0.1:8053"}


class Site:
    def __init__(self, shows_tree=True):
        self.trio = Trio()
        (self.client,) = self.trio.connect(1)
        self.zone = Zone(self.client[0].service.tree, shows_tree=shows_tree)
        self.zone.observe(NODES, 2, True)
        self.responder = Responder(self.zone, "quorate.", 7)
        self.do(create(b"/services"))

    def do(self, part):
        self.trio.ask(self.client, part)

    def join(self, *notes, path=b"/services/web", label=b"__member__", **more):
        self.do(create(path))
        self.do(multi(create(path + b"/a" + label, note, 3, **more) for note in notes))

    def ask(self, name=WEB, kind="A", is_tcp=False, **more):
        query = dns.message.make_query(name, kind, **{"id": 0, **more})
        self.last = self.responder.reply(query.to_wire(), is_tcp=is_tcp)
        reply = dns.message.from_wire(self.last.wire, one_rr_per_rrset=True)
        assert query.is_response(reply)
        assert not reply.flags & RA
        return reply

    def records(self, *question, **more):
        return texts(self.ask(*question, **more).answer)


@pytest.fixture
def site():
    return Site()


def test_members_have_records(site):
    """Each kind of note gives its records once, and SRV targets resolve to their glue."""
    site.join(b"10.0.0.7:80", b"10.0.0.7:81", b"[::7]:82", b"10.0.0.8", b"Web.example.:83")
    site.join(b"10.0.0.7:80")
    assert site.records() == ["10.0.0.7", "10.0.0.8"] == site.records(id=1)[::-1]
    assert site.records(WEB, "AAAA") == ["::7"]
    assert len(site.records(WEB, "TXT")) == 5
    reply = site.ask(f"_http._tcp.{WEB}", "SRV")
    assert texts(reply.answer) == [
        *(f"1 1 80 10-0-0-7.{WEB}", f"1 1 81 10-0-0-7.{WEB}"),
        *(f"1 1 82 {7:032}.{WEB}", "1 1 83 web.example."),
    ]
    assert texts(reply.additional) == ["10.0.0.7", "::7"]
    assert all(site.ask(glue.name, glue.rdtype).answer == [glue] for glue in reply.additional)


def test_an_alias_has_nothing_else(site):
    """Host names have an alias of their own, since the group's name has SRV and TXT records."""
    site.join(b"db.example:5432")
    for kind in ("A", "AAAA", "CNAME", "SRV", "TXT", "ANY", "MX"):
        assert [each.rdtype.name for each in site.ask(WEB, kind).answer] in ([], ["SRV"], ["TXT"])
        (alias,) = site.ask(f"host.{WEB}", kind).answer
        assert str(alias) == f"host.{WEB} 7 IN CNAME db.example."
    assert site.ask(f"_pg._tcp.{WEB}").answer == []
    site.join(b"10.0.0.1:1", b"other.example:1")
    aliases = [site.ask(f"host.{WEB}", id=turn).answer[0] for turn in (0, 1)]
    assert texts(aliases) == ["db.example.", "other.example."]
    assert aliases[0].ttl == 1
    assert site.ask("host.services.quorate").rcode() == Rcode.NXDOMAIN


def test_nodes_with_host_names_have_addresses(site, monkeypatch):
    """The node looks them up, keeps them while that fails, and forgets a node that has left."""
    reached = {1: ("", "one.example:2181")}
    monkeypatch.setattr(listening, "_POLL_SECONDS", 0)
    monkeypatch.setattr(listening, "_RESOLVE_SECONDS", 0)

    async def story():
        addresses = []

        async def getaddrinfo(host, *_, **__):
            assert host == "one.example"
            if not addresses:
                raise socket.gaierror
            return [(0, 0, 0, "", (each, 0)) for each in addresses]

        async def code_with(*given):
            addresses[:] = given
            for _ in range(10):
                await asyncio.sleep(0)
            return site.ask("zookeeper.quorate").rcode()

        asyncio.get_running_loop().getaddrinfo = getaddrinfo
        settings = SimpleNamespace(
            dns_names="all", dns_zone="quorate", dns_ttl_ms=0, dns_rate_max=1
        )
        listener = listening.DnsListener(settings, site.client[0], lambda: reached, lambda: "")
        site.responder = listener._responder
        site.join(b"member.example:80")
        listener.start()
        assert await code_with() == Rcode.SERVFAIL
        assert await code_with("10.1.0.1") == await code_with("10.1.0.9", "::9") == Rcode.NOERROR
        await code_with()
        assert site.records("zookeeper.quorate") == ["10.1.0.9"]
        assert site.records("node-1.zookeeper.quorate", "AAAA") == ["::9"]
        assert site.records("zookeeper.quorate", "SRV") == ["1 1 2181 one.example."]
        reached.clear()
        await code_with()
        assert not listener._lookups
        assert site.records("quorate", "NS") == ["zookeeper.quorate."]
        listener.close()

    asyncio.run(story())


def test_the_target_of_a_record_follows_the_tree(site):
    """What earlier lookups found counts only while it holds; a znode of that name hides nothing."""
    target, first = f"10-0-0-7.{WEB}", b"/services/web/a__member__0000000000"
    site.join(b"10.0.0.7:80")
    for change, undo in (
        (set_data(first, b"10.0.0.8:80"), set_data(first, b"10.0.0.7:80")),
        (set_acl(first, PRIVATE), set_acl(first, PUBLIC)),
        (set_acl(b"/services/web", PRIVATE), set_acl(b"/services/web", PUBLIC)),
        (delete(first), create(b"/services/web/b__member__", b"10.0.0.7:81", 3)),
    ):
        assert site.records(target) == ["10.0.0.7"]
        site.do(change)
        assert site.ask(target).rcode() == Rcode.NXDOMAIN
        site.do(undo)
    site.do(create(b"/services/web/10-0-0-7"))
    assert site.records(target) == ["10.0.0.7"]
    site.join(b"10.0.0.7:82")
    assert site.records(target, "SRV") == [f"1 1 81 {target}", f"1 1 82 {target}"]


def test_other_notes_are_only_text(site):
    """Garbage, large process ids and addresses that nobody can dial give only TXT."""
    notes = [b"box:123456", b"box:70000", b"\xff\0:80", b"a..b:80", b"0.0.0.0:80", b"1.2.3.999:80"]
    notes += [b"1.2.3.04:80", b"1.2.3.4:70000"]
    notes += [b"fe80::1%eth0", b"x" * 64 + b":80", b"a." * 127 + b"a:80", b'"' * 1024]
    site.join(*notes, b"", None, b"x" * 1025)
    assert site.records() == site.records(WEB, "AAAA") == site.records(WEB, "SRV") == []
    assert [b"".join(each[0].strings) for each in site.ask(WEB, "TXT", True).answer] == notes


def test_an_election_names_its_leader(site):
    """The first candidate has the name; nobody has it during a delay, or in a semaphore."""
    site.join(b"10.0.0.1:1", b"10.0.0.2:2", label=b"__lock__")
    first = b"/services/web/a__lock__0000000000"
    site.do(create(first + b".delay500", b"10.0.0.1:1"))
    assert site.records() == ["10.0.0.1"]
    site.do(delete(first))
    assert site.records() == []
    site.do(delete(first + b".delay500"))
    assert site.records() == ["10.0.0.2"]
    site.join(b"10.0.0.1:1", path=b"/pool", label=b"-of2__lock__")
    assert site.records("pool.quorate") == []


def test_negative_answers(site):
    """Names with names below them exist, others are denied, and both carry the SOA."""
    site.join(b"10.0.0.7:80")
    empty = ["quorate", "services.quorate", f"_tcp.{WEB}"]
    for name in [
        *empty,
        "no.quorate",
        "_a._tcp.services.quorate",
        f"10-0-0-8.{WEB}",
        f"a.b.{WEB}",
        "services/web.quorate",
    ]:
        reply = site.ask(name)
        assert reply.rcode() == (Rcode.NOERROR if name in empty else Rcode.NXDOMAIN)
        assert reply.flags & AA
        assert not reply.answer
        assert reply.authority == site.ask("quorate", "SOA").answer
        assert reply.authority[0].ttl == reply.authority[0][0].minimum == 7


def test_letter_case_and_odd_names(site):
    """A query's case is echoed and ignored, and the znode in lower case wins."""
    site.join(b"10.0.0.1:1", path=b"/services/Web")
    assert (
        str(site.ask("wEB.Services.QUORATE").answer[0]) == "wEB.Services.QUORATE. 7 IN A 10.0.0.1"
    )
    site.join(b"10.0.0.2:1")
    assert site.records("Web.services.quorate") == ["10.0.0.2"]
    site.join(b"10.0.0.3:1", path=b"/v1.2")
    assert site.records(r"v1\.2.quorate") == ["10.0.0.3"]


def test_only_what_world_may_read(site):
    """The ACLs of member and group both count, and plain data is never shown."""
    site.join(b"10.0.0.1:1")
    site.join(b"10.0.0.2:2", acl=PRIVATE)
    assert site.records(WEB, "TXT") == ['"10.0.0.1:1"']
    assert site.ask(f"10-0-0-2.{WEB}").rcode() == Rcode.NXDOMAIN
    site.do(set_acl(b"/services/web", PRIVATE))
    site.do(create(b"/plain", b"10.0.0.3:3"))
    assert site.records(WEB, "TXT") == site.records("plain.quorate", "TXT") == []
    closed = Site(shows_tree=False)
    assert closed.ask().rcode() == Rcode.REFUSED
    assert closed.records("leader.zookeeper.quorate") == ["10.1.0.2"]


def test_large_answers_are_bounded(site, monkeypatch):
    """UDP is truncated to the size asked for, TCP is not, and a huge folder costs bounded work."""
    site.join(*(b"10.0.%d.%d:80" % divmod(number, 250) for number in range(600)))
    for payload, size in ((None, 512), (1, 512), (1232, 1232), (60000, 4096)):
        reply = site.ask(WEB, "SRV", payload=payload)
        assert reply.flags & TC
        assert texts(reply.answer)[0] == f"1 1 80 10-0-0-0.{WEB}"
        assert reply.edns == (0 if payload else -1)
        assert size - 60 < len(site.last.wire) <= size
    reply = site.ask(WEB, "SRV", True)
    assert (len(reply.answer), len(reply.additional), reply.flags & TC) == (600, 600, 0)
    assert reply.answer[0].ttl == 7
    assert site.last.cost > 20
    monkeypatch.setattr("quorate.service.dns.SEARCH_MAX", 10)
    monkeypatch.setattr("quorate.service.dns.CHILDREN_MAX", 100)
    assert len(site.records(WEB, "SRV", True)) == 100


def test_a_large_group_costs_no_leader_and_little_work(site, monkeypatch):
    """A lookup pulses as it goes, packs only what it sends, and remembers only addresses."""
    site.join(*(b"[::%x]:80" % n for n in range(1, 101)), *(b'{"id":%d}' % n for n in range(100)))
    zone, pulses, packed = site.zone, [], []
    monkeypatch.setattr("quorate.service.dns._PULSE_EVERY", 10)
    zone.tree.state.work.on_pulse = lambda: pulses.append(len(zone._targets))
    assert site.ask(WEB, "AAAA").flags & TC
    assert pulses.count(0) > 20 and set(pulses) == set(range(0, 101, 10))
    monkeypatch.setattr(dns_messages, "_strings", lambda note: packed.append(note) or b"\1x")
    assert len(site.ask(WEB, "TXT").answer) == len(packed) - 1 < 40
    monkeypatch.setattr("quorate.service.dns.CHILDREN_MAX", 50)
    assert zone.targets([b"10.0.0.1"]) and 50 < len(zone._targets) < 100


def test_addresses_are_read_as_the_standard_library_reads_them(site):
    """Its parser is too slow for a large group."""
    random, valid = Random(1), 0
    for _ in range(2_000):
        parts = [
            "",
            "0",
            "1",
            "0aB",
            "ffff",
            "12345",
            "1.2.3.4",
            "255.0.0.199",
            "1.2.3.256",
            "1.02.3.4",
        ]
        weights = [8, 9, 9, 9, 9, 1, 2, 2, 1, 1]
        text = ":".join(random.choices(parts, weights, k=random.randint(1, 9)))
        wanted = []
        with suppress(ValueError):
            wanted = [it for it in [ip_address(text).packed] if any(it)]
        found = site.zone.targets([f"[{text}]:1".encode()])
        assert [each.address for each in found if each.address] == wanted, text
        valid += len(wanted)
    assert valid > 120


@pytest.mark.long
@pytest.mark.parametrize("kind", ["A", "SRV", "TXT"])
def test_every_member_of_a_large_group_is_reached(site, kind):
    """Each of two askers that take turns sees all, in parts that no cache keeps for long."""
    site.join(*(b"10.0.%d.%d:80" % divmod(number, 250) for number in range(4_200)))
    seen = set()
    for _ in range({"A": 3, "TXT": 4, "SRV": 8}[kind]):
        site.responder.reply(dns.message.make_query(WEB, kind).to_wire(), is_tcp=True)
        reply = site.ask(WEB, kind, True)
        assert (reply.flags & TC, reply.answer[0].ttl) == (0, 1)
        seen.update(texts(reply.answer))
    assert len(seen) == 4_200
    assert site.records(f"10-0-0-0.{WEB}") == ["10.0.0.0"]
    assert (site.records(f"10-0-16-199.{WEB}"), site.last.cost) == (["10.0.16.199"], 1)


def test_missing_glue_is_no_truncation(site):
    """Additional records that do not fit are left out without the flag."""
    site.join(*(b"10.0.0.%d:80" % number for number in range(12)), path=b"/w")
    reply = site.ask("w.quorate", "SRV")
    assert len(reply.additional) < len(reply.answer) == 12
    assert not reply.flags & TC


def test_what_is_not_served(site):
    """Other zones, classes and EDNS versions, transfers and replies get no data."""
    assert site.ask("example.org").rcode() == site.ask(rdclass="CH").rcode() == Rcode.REFUSED
    assert site.ask(use_edns=1).rcode() == Rcode.BADVERS
    assert site.ask("quorate", "AXFR", True).rcode() == Rcode.NOTIMP
    assert not site.responder.reply(site.last.wire, is_tcp=False).wire
    cut = dns.message.make_query(WEB, "A", use_edns=0).to_wire()[:-1]
    reply = dns.message.from_wire(site.responder.reply(cut, is_tcp=False).wire)
    assert (reply.rcode(), reply.edns) == (Rcode.FORMERR, 0)


def test_a_node_that_is_not_ready_fails(site):
    """It denies nothing."""
    for is_ready, code in ((True, Rcode.NXDOMAIN), (False, Rcode.SERVFAIL)):
        site.zone.observe(NODES, 0, is_ready)
        assert site.ask().rcode() == code


def test_the_nodes_have_names(site):
    """Nodes with a client address are named, and a wildcard stands for the peer host."""
    assert site.records("zookeeper.quorate") == ["10.1.0.1", "10.1.0.2"]
    assert site.records("node-1.zookeeper.quorate") == ["10.1.0.1"]
    assert [site.records(ns) for ns in site.records("quorate", "NS")] == [
        ["10.1.0.1"],
        ["10.1.0.2"],
    ]
    assert node_note("[::5]:2281", "[::]:2181") == b"[::5]:2181"
    assert node_note("a:2281", "") == node_note("", "0.0.0.0:2181") == b""


def test_the_rate_is_bounded():
    """One address gets half of the rate, and all together the whole, after a second's burst."""
    for sources, cost, wanted in ((1, 1, 550), (5000, 1, 1100), (5000, 10, 110)):
        limit, admitted = RateLimit(100), 0
        for now_ms in range(10_000):
            if limit.admits(source := str(now_ms % sources), now_ms):
                limit.charge(source, now_ms, cost)
                admitted += 1
        assert admitted == wanted


@pytest.mark.long
@pytest.mark.parametrize("seed", range(10))
def test_malformed_packets_raise_nothing(site, seed):
    """Each gets silence or a valid reply with its id."""
    site.join(b"10.0.0.7:80", b"[::7]:80", b"web.example:80")
    results = set()
    for packet in malformed(seed, 400):
        wire, result, _ = site.responder.reply(packet, is_tcp=False)
        assert not wire or dns.message.from_wire(wire).id.to_bytes(2) == packet[:2]
        results.add(result)
    assert results >= {"ignored", "formerr", "noerror", "nxdomain", "refused"}


@pytest.mark.parametrize(
    ("key", "value", "words"),
    [
        ("require_auth", "digest", "--dns-names all"),
        ("dns_ttl", "500ms", "whole seconds"),
        ("dns_zone", "a..b", "domain name"),
        ("dns_rate_max", "0", "at least 1"),
        ("listen", "127.0.0.1:8053", "two ports"),
    ],
)
def test_wrong_settings(key, value, words):
    """They are refused with a remedy."""
    with pytest.raises(SettingsError, match=words):
        load_settings({**FLAGS, key: value}, {}, None)


@pytest.mark.parametrize("rest", ["+srv://a:1", "+srv://a,b", "+srv://a?dns=b", "://a?dns=::1"])
def test_wrong_urls(rest):
    """SRV takes one name, and name servers by address."""
    with pytest.raises(UsageError, match=r"one name|option dns"):
        read_hosts(f"quorate{rest}")


@pytest.mark.long
@pytest.mark.parametrize(
    ("arguments", "needs"),
    [
        ("serve --check --id 1 --data d", False),
        ("serve --check --id 1 --data d --dns-listen 127.0.0.1:8053", True),
        ("up --dns-port 8053", True),
        ("status --servers quorate+srv://a?dns=127.0.0.1:8053", True),
    ],
)
def test_without_the_extra(tmp_path, arguments, needs):
    """Only those who use DNS need dnspython, and they are told how to get it."""
    program = (
        "import sys; sys.modules['dns'] = None; import quorate.node.node, quorate.cli.main as m"
    )
    command = [sys.executable, "-c", f"{program}; m.main()", *arguments.split()]
    done = subprocess.run(
        command, cwd=tmp_path, env=environment(), capture_output=True, timeout=60, check=False
    )
    assert (done.returncode, b"quorate-raft[dns]" in done.stderr) == (2 * needs, needs)
