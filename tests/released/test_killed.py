"""Nodes of 0.3.0 that were killed where a replay is hard go on with exactly what they had.

``stored_killed.py`` says what each directory holds. Those with classes need a real node, which
loads the kept code and forks the runners.
"""

import asyncio
import json
from pathlib import Path
from typing import Any

import pytest

import quorate
from quorate.node.objects import trial_replay
from quorate.storage.identity import load_identity
from quorate.storage.read_only import ReadOnlyDisk
from released.commands import printed, run
from released.killed import call, killed_node, serve, unpack
from released.opened import OpenedNodes
from released.stored_application import imported
from released.stored_killed import CLASSES, znodes
from released.stored_objects import values
from support.harness import PATIENCE, Node, wait_until

STEP = "@quorate.behaviour(2)"
PATIENT = {"session_timeout_ms": 40_000, "request_timeout_ms": 60_000}


def log_of(directory: Path) -> bytes:
    return b"".join(path.read_bytes() for path in directory.glob("node-1/data/wal-*"))


def serve_whole(node: Node, expected: Any) -> None:
    """It serves at level 3, with the data, Stat and ACL of every znode, and every field."""
    serve(node)
    assert node.status()["feature_level"] >= 3
    assert znodes(node.server) == expected["znodes"]
    assert values(node.server, expected["values"]) == expected["values"]


def test_the_logs_hold_what_their_cases_are_about(tmp_path: Path) -> None:
    """Calls of the queue came again after they had rested, and a refused write is there."""
    takes = unpack("throttled", tmp_path / "throttled")["takes"]
    assert log_of(tmp_path / "throttled").count(b"Queuetake ") > takes
    assert unpack("refused_at_level_0", tmp_path / "refused")["refusal"] == "Unsupported"
    assert b"refused at level 0" in log_of(tmp_path / "refused")


@pytest.mark.parametrize("case", ["refused_at_level_0", "policy"])
def test_a_replay_gives_the_same_tree(case: str, tmp_path: Path) -> None:
    """Every znode, the last zxid and the digest are the same, so what was refused stays refused."""
    expected = unpack(case, tmp_path)
    opened = OpenedNodes(tmp_path)
    assert opened.nodes[1].writes_snapshot_that_it_read()
    opened.run_until_settled()
    found = {key: it for key, it in opened.nodes[1].state().items() if "/zookeeper" not in key}
    opened.close()
    assert found == expected["znodes"] | {key: expected[key] for key in ("zxid", "digest")}


def test_a_log_that_reaches_level_3_gets_no_trial_replay(tmp_path: Path, monkeypatch) -> None:
    """It would only double the time of the start, since 0.3.0 can open such a directory anyway."""
    unpack("refused_at_level_0", tmp_path)
    monkeypatch.setattr(trial_replay, "Rewind", lambda *_: pytest.fail("the log is replayed"))
    data = tmp_path / "node-1" / "data"
    identity = load_identity(ReadOnlyDisk(data, may_be_used=True))
    assert trial_replay.replay(data, identity, (), is_program=False) == ""


@pytest.mark.process
def test_a_throttled_queue_has_the_same_data_and_mzxid(tmp_path: Path) -> None:
    """The replay lets the same calls rest, although the log does not say which."""
    with killed_node("throttled", tmp_path) as (node, expected):
        serve_whole(node, expected)
        assert call(node, "/queue take")["id"] == 3_000 + expected["takes"] + 1


@pytest.mark.process
def test_a_node_that_was_held_at_level_2_replays_its_calls_and_rises(tmp_path: Path) -> None:
    """Its objects take commands, also with ``__post_init__``, and have them after another kill."""
    with killed_node("level_2", tmp_path) as (node, expected):
        assert expected["behaviours"] == {"Checked": 2, "Plain": 2, "Declared": 1}
        serve_whole(node, expected)
        assert [call(node, f"{path} add 1") for path in expected["values"]] == [21, 81, 3]
        node.kill()
        serve(node)
        assert [call(node, f"{path} add 1") for path in expected["values"]] == [22, 82, 4]


@pytest.mark.process
@pytest.mark.parametrize("case", ["level_1", "behaviour_1"])
def test_no_class_of_behaviour_1_changes_its_answers_in_silence(case: str, tmp_path: Path) -> None:
    """One with ``__post_init__`` refuses commands until it is edited; the log names the others."""
    with killed_node(case, tmp_path) as (node, expected):
        assert set(expected["behaviours"].values()) == {1}
        node.options += ["--log-format", "json"]
        serve_whole(node, expected)
        assert [call(node, "/plain add 1"), call(node, "/declared add 1")] == [81, 3]
        for amount in (1, 0):
            done = run(f"shell --servers {node.server} call /checked add {amount}")
            assert (done.exit_code, STEP in done.output) == (1, True), done.output
        assert call(node, "/checked get") == 20
        assert node.terminate() == 0
        lines = [json.loads(line) for line in node.log.splitlines()]
        warnings = [line["words"] for line in lines if line["level"] == "warning"]
        for name in ("Plain", "Declared"):
            assert any(name in text and "behaviour" in text for text in warnings), warnings

        source = tmp_path / CLASSES
        head = "@dataclass\nclass Checked"
        source.write_text(source.read_text().replace(head, f"{STEP}\n{head}"))
        serve(node)
        wait_until(
            lambda: all(it["runs_given_code"] for it in node.status()["objects"]),
            PATIENCE,
            "the edit",
        )
        assert call(node, "/checked add 1") == 21


@pytest.mark.process
def test_an_edit_that_behaviour_1_cannot_run_is_held_back(tmp_path: Path) -> None:
    """A node of 0.3.0, in this cluster or after going back, would fail at each of its calls."""
    with killed_node("behaviour_1", tmp_path) as (node, _):
        source, entries = tmp_path / CLASSES, "    entries: list["
        added = f"    recent: deque[int] = field(default_factory=deque)\n{entries}"
        text = source.read_text().replace(entries, added)
        source.write_text(text.replace("import re\n", "import re\nfrom collections import deque\n"))
        serve(node)

        def is_held_back() -> bool:
            waiting = {it["name"]: it["waiting"] for it in node.status()["objects"]}
            return "is held back" in waiting["Plain"] and STEP in waiting["Plain"]

        wait_until(is_held_back, PATIENCE, "the status gives the step")
        assert call(node, "/plain add 1") == 81


@pytest.mark.process
def test_teams_go_on_under_their_policy(tmp_path: Path) -> None:
    """Passwords, grants, quotas, cursors, idempotency keys, reminders and pauses all still hold."""

    async def use_shop(server: str, tenant: type, password: str, part: str) -> None:
        login = quorate.Sasl("shop", f"{password} password of shop")
        async with (
            quorate.connect(f"{server}/shop", auth=login, **PATIENT) as client,
            quorate.worker(client, [tenant]),
        ):
            assert await client.actor(part, tenant).pay(1) == 6
            assert await client.actor(part, tenant, idempotency_key="rent").pay(5) == 5
            job = client.job(f"/jobs/{part}")
            assert [(it.cause, it.by) for it in await job.history()] == [("request", "ann")]
            assert await job.resume()
            async with client.feed("/orders", after=expected["cursor late"]) as feed:
                batch = await feed.next()
            assert (batch.is_reset, list(batch.znodes)) == (False, ["/orders/late"])

    with killed_node("policy", tmp_path) as (node, expected), imported(tmp_path / CLASSES) as own:
        serve(node)
        for password, part in (("first", "early"), ("second", "late")):
            asyncio.run(use_shop(node.server, own.Tenant, password, part))
            shown = printed(
                f"actors show Tenant {part} --servers {node.server}/shop --auth super:test"
            )
            assert list(shown["reminders"]) == ["rent"]
        login = quorate.Sasl("mail", "first password of mail")
        with quorate.connect_sync(node.server, auth=login, **PATIENT) as mail:
            assert mail.get("/shop/orders/early").data == b"two books"
            for path in ("/shop/orders/more", "/gone/more"):
                with pytest.raises(quorate.NoAuth):
                    mail.create(path)
            with pytest.raises(quorate.QuotaExceeded):
                mail.create("/mail/more")
        shown = run(f"access show --servers {node.server} --auth super:test").stdout
        assert ("sasl:mail" in shown, "sasl:gone" in shown) == (True, False)
