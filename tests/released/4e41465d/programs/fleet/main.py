"""A fleet's service with a worker, DNS and a daily job. A second group joins it, and leaves.

    BASE=7000 python main.py
"""

import json
import os
import secrets
import subprocess
import urllib.request
from contextlib import ExitStack
from pathlib import Path

import dns.message
import dns.query
import dns.rcode
from vans import Van

import quorate

BASE = int(os.environ["BASE"])
FIRST, SECOND, DNS, METRICS = (f"127.0.0.1:{BASE + offset}" for offset in (1, 2, 3, 4))
os.environ["QUORATE_SERVERS"] = FIRST


def command(line):
    return subprocess.check_output(["quorate", *line.split()], text=True)


def start(line):
    process = subprocess.Popen(["quorate", *line.split()], stdout=subprocess.PIPE, text=True)
    stack.enter_context(process)
    stack.callback(process.kill)
    return process


def serve(group, listen, more=""):
    return start(
        f"serve --id 1 --data data-{group} --listen {listen} --group {group} --groups {FIRST}; "
        f"--cluster 1=127.0.0.1:{BASE + 10 + group} --groups-secret-file secret {more}"
    )


def look_up(name, kind):
    reply = dns.query.tcp(dns.message.make_query(name, kind), "127.0.0.1", 60, BASE + 3)
    return [each.to_text() for found in reply.answer for each in found] or reply.rcode()


def connect(hosts):
    return quorate.connect_sync(hosts, session_timeout_ms=60_000, request_timeout_ms=60_000)


Path("secret").touch(0o600)
Path("secret").write_text(secrets.token_hex(32))
with ExitStack() as stack:
    second = serve(2, SECOND)
    serve(1, FIRST, f"--dns-listen {DNS}")
    client = stack.enter_context(connect(FIRST))

    print("== a worker")
    client.actor("blue", Van).send(Van.drive, 0)
    worker = start(f"worker vans.py:Van --metrics-listen {METRICS} --session-timeout 60s")
    assert worker.stdout.readline().startswith("ready: 127.0.0.1:")
    assert client.actor("blue", Van).call(Van.drive, 12) == 12
    pages = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    assert [pages.open(f"http://{METRICS}/{page}").status for page in ("live", "ready")] == [200] * 2
    assert b'quorate_worker_partitions{class="Van"}' in pages.open(f"http://{METRICS}/metrics").read()

    print("== names")
    with client.members("/services/depot").join("192.0.2.7:8080"):
        assert look_up("depot.services.quorate", "A") == ["192.0.2.7"]
        assert look_up("depot.services.quorate", "TXT") == ['"192.0.2.7:8080"']
        assert look_up("_http._tcp.depot.services.quorate", "SRV") == [
            "1 1 8080 192-0-2-7.depot.services.quorate."
        ]
    assert look_up("nothing.quorate", "A") == dns.rcode.NXDOMAIN
    assert look_up("leader.zookeeper.quorate", "A") == ["127.0.0.1"]
    with connect(f"quorate+srv://zookeeper.quorate?dns={DNS}") as named:
        assert named.exists("/actors/Van")

    print("== a job of the shell")
    assert command("lock --once-per 1d --session-timeout 60s /jobs/wash -- echo washed") == "washed\n"
    assert client.exists("/jobs/wash/__job__")

    print("== a group joins, and takes data that is in use")
    added = json.loads(command(f"groups add {SECOND} --secret-file secret --json"))
    assert added["servers"] == {"1": FIRST, "2": SECOND}
    client.spread("/parcels")
    parcels = [f"/parcels/{number}" for number in range(8)]
    with client.lock("/depot/gate") as hold:
        client.move("/depot", group=2)
        with client.transaction(under=hold) as change:
            for path in parcels:
                change.create(path, b"1")
    assert {client.group_of(path) for path in parcels} == {1, 2}
    layout = client.groups()
    assert (layout.placed["/depot"], layout.spread["/parcels"]) == (2, {1: 128, 2: 128})
    assert look_up("depot.quorate", "A") == dns.rcode.REFUSED
    with client.snapshot() as then:
        assert sum(int(each.data) for each in then.children_data("/parcels").values()) == 8

    print("== it leaves")
    left = json.loads(command("groups remove 2 --secret-file secret --json"))
    assert left["servers"] == {"1": FIRST}
    second.terminate()
    assert second.wait() == 0
    assert [client.get(path).data for path in parcels] == [b"1"] * 8
    assert client.actor("blue", Van).drive(1) == 13
    worker.terminate()
    assert worker.wait() == 0
