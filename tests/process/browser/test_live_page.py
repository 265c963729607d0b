"""The live page of a real cluster in Chromium."""

import asyncio
from contextlib import suppress
from urllib.parse import urlsplit

import pytest

import quorate
from support.dying_client import die_before, place_accounts
from support.groups import Groups
from support.harness import Cluster, wait_until
from support.legibility import clipped
from support.ports import HOST
from support.services import SECONDS_MAX, STABLE_LEADER
from support.till import Till

pytestmark = pytest.mark.process

MARKUP = "<img src=x>web-1"


@pytest.fixture
def browser(browser):
    """The page leaves a node that is silent for 2 s, as a live one can be on a busy machine."""
    source = "AbortSignal.timeout = () => new AbortController().signal"
    script = browser.call("Page.addScriptToEvaluateOnNewDocument", source=source)
    yield browser
    browser.call("Page.removeScriptToEvaluateOnNewDocument", **script)


def shows(browser, element, expected):
    def is_shown():
        with suppress(AssertionError):  # the page is moving to another node
            browser.evaluate("new Promise(done => setTimeout(done, 100))")
            return expected in browser.text(f"#{element}")

    wait_until(is_shown, SECONDS_MAX, f"#{element} shows {expected!r}")


def test_jobs_show_their_state_and_errors_as_text(browser, tmp_path):
    """A failed run stands out; when its process is gone, that is said. The history stays open."""

    def work(_run):
        raise ValueError(MARKUP)

    with Cluster(tmp_path, 1) as cluster:
        cluster.start(SECONDS_MAX)
        node = cluster.nodes[1]
        browser.open(f"http://{HOST}:{node.admin_port}/")
        shows(browser, "jobs-note", "There is no job.")
        assert browser.evaluate("[...document.querySelectorAll('.grouped')].every(s => s.hidden)")
        with quorate.connect_sync(node.server, session_timeout_ms=60_000) as client:
            with client.job("/jobs/mail", work, every_ms=500, note=b"web-1"):
                for expected in ("✕ failed", "every 500ms", "on web-1", "1 process", MARKUP):
                    shows(browser, "jobs", expected)
            shows(browser, "jobs", "0 processes")
            browser.evaluate("document.querySelector('#jobs summary').click()")
            client.job("/jobs/mail").pause()
            shows(browser, "jobs", "paused")
            assert browser.evaluate("document.querySelector('#jobs details').open")
            assert all(each in browser.text("#jobs li") for each in (MARKUP, " in work"))
        assert browser.errors == []
        browser.leave()


def test_actors_show_their_workers_and_failures(browser, tmp_path):
    """The panel appears with the first class, also below a chroot, and shows no key."""

    async def story(node):
        async with quorate.connect(f"{node.server}/shop", session_timeout_ms=60_000) as client:
            async with quorate.worker(client, [Till]) as worker:
                await client.send(client.actor("private-key", Till).take, 5)
                await asyncio.to_thread(browser.evaluate, "actorsDue = 0")
                for expected in ("/shop/actors/Till", f"64 on {worker.address}", "✕ 1"):
                    await asyncio.to_thread(shows, browser, "actors", expected)
            await asyncio.to_thread(shows, browser, "actors", "64 without a worker")

    with Cluster(tmp_path, 1) as cluster:
        cluster.start(SECONDS_MAX)
        browser.open(f"http://{HOST}:{cluster.nodes[1].admin_port}/")
        shows(browser, "jobs-note", "There is no job.")
        assert browser.evaluate("byId('actors-panel').hidden")
        asyncio.run(story(cluster.nodes[1]))
        assert "private-key" not in cluster.nodes[1].page("/actors")[1]
        assert browser.errors == []
        browser.leave()


def test_kill_nodes_and_watch(browser, tmp_path):
    """The page shows locks and stages, follows a failover, and outlives the node that served it."""
    with Cluster(tmp_path, options=STABLE_LEADER) as cluster:
        cluster.start(SECONDS_MAX)
        leader, (first, second) = cluster.leader(), cluster.followers()
        browser.open(f"http://{HOST}:{first.admin_port}/", f"ports={second.admin_port}")
        shows(browser, "verdict", "leads. The cluster can lose 1 more node.")
        with (
            quorate.connect_sync(first.server, session_timeout_ms=60_000) as client,
            client.lock("/jobs/backup", note=MARKUP.encode()),
        ):
            client.create("/jobs/backup/a__lock__", b"web-2", ephemeral=True, sequential=True)
            shows(browser, "locks", "web-2")
            assert MARKUP in browser.text("#locks td:nth-child(2)")
            assert "web-2" in browser.text("#locks td:nth-child(3)")
            shows(browser, "details", "1 session")
            has_stage = lambda: client.set("/jobs", b"") and "Slowest" in browser.text("#slowest")
            wait_until(has_stage, SECONDS_MAX, "a slowest stage")
            browser.emulate(360, 740)
            assert clipped(browser) == []
            browser.emulate()
            assert browser.errors == []
        paths = {urlsplit(url).path for url in browser.requests if url.startswith("http")}
        assert paths == {"/", "/status", "/cluster", "/locks", "/jobs", "/actors"}
        assert first.post("/") == first.post("/locks") == 405

        leader.kill()
        shows(browser, "verdict", "leads. The cluster cannot lose another node.")
        shows(browser, "nodes", "unreachable")
        shows(browser, "notes", f"node {leader.node_id} does not answer the leader")
        shows(browser, "changes", "→ node")
        shows(browser, "changes", f"node {leader.node_id} for")

        first.kill()
        shows(browser, "verdict", f"Node {second.node_id} knows no leader.")
        shows(browser, "notes", "this node reaches no quorum; the others may be working")
        shows(browser, "notes", f"no link to node {first.node_id} at {HOST}:{first.peer_port}")
        second.kill()
        shows(browser, "verdict", f"Node {second.node_id} does not answer.")
        browser.leave()
    # Chromium reports each request to a dead node.
    browser.errors[:] = [each for each in browser.errors if "Failed to load resource" not in each]


def test_a_group_shows_its_shards_and_a_transaction_that_is_stuck(browser, tmp_path):
    """Paths are text; the transaction names the group that is to decide it."""
    with Groups(tmp_path) as groups:
        groups.start()
        with quorate.connect_sync(groups.servers) as client:
            place_accounts(client)
            client.spread(f"/{MARKUP}")
        browser.open(f"http://{HOST}:{groups[2].nodes[1].admin_port}/")
        shows(browser, "verdict", "Group 2 cannot lose another node.")
        shows(browser, "groups", f"50% of /{MARKUP}/*, /b")
        shows(browser, "transactions-note", "None is open")
        die_before("decide", groups.servers, groups[1].nodes[1])
        shows(browser, "transactions", "prepared; group 1 decides")
        shows(browser, "transactions-note", "1 open · 1 locked path")
        assert browser.errors == []
        browser.leave()
