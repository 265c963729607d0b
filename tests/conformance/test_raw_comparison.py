"""A node answers raw requests as Debian's ZooKeeper does, except where the manual says so."""

import re
from pathlib import Path

import pytest

from conformance.applications import link_logs
from conformance.raw_transcript import transcripts
from support import ROOT
from support.harness import Cluster
from support.services import SECONDS_MAX, Ensemble, needs_zookeeper

PAGE = ROOT / "docs" / "reference/moving-from-zookeeper.md"
Answers = dict[str, list[str]]

DIFFERENCES: dict[str, dict[str, str]] = {
    "`exists` without read permission": {
        "path exists secret|permission exists (0|2|4|8|16)": "exists error=-102",
    },
    "several kinds of watch on one path": {
        "watch (children recursive|persistent (children|recursive))": "event 0 (4, 3)",
        "watch persistent (exists|data)": "event 0 (1, 3)",
        "watch recursive (exists|data|persistent)": "event 0 (1, 3) b'/case####/parent/child'",
    },
    "checking or removing a persistent watch": {
        "(check|remove)Watches (exists|data|children) [45]": "Watches error=-121",
        "(check|remove)Watches (persistent [125]|recursive [124])": "Watches error=-121",
        "(check|remove)Watches (persistent 4|recursive 5)": "Watches error=0",
    },
    "`zxid` of watch events": {},  # left out of transcripts
    "restoring a watch without read permission": {
        "restore ([012] secret old|1 secret current) anonymous": "setWatches error=0",
    },
    "restoring two watches on a deleted znode": {"restore deleted twice": "event 0 (2, 3)"},
    "a client that is ahead of the cluster": {
        "handshake ahead new": "session=True",
        "handshake ahead resumed": "session=False",
    },
    "`sasl`, `x509` and IPv6 in ACLs": {"acl (sasl:|x509:|ip:::1).*": "create error=0"},
    "a digest ACL without a user name": {"acl digest::x .*": "create error=-114"},
    "`createContainer` with an ephemeral mode": {"flags createContainer [13]": "'own'"},
    "null, empty and malformed paths": {
        "path (setData|setACL|addWatch|removeWatches) null": "error=-5",
        "path sync bad-(emoji|utf8)": "sync error=0",
        "path addWatch bad-relative": "error=-8",
        "path checkWatches bad-relative": "error=-121",
        "system getData ''": "error=-101",
    },
    "null lists in `setWatches`": {"restore null": "setWatches error=0"},
    "an unknown opcode": {"special unknown .*": "zxid=-1 [] \ngetChildren2 error=0"},
    "SASL without configured users": {"special sasl": "error=-115 xid=7 zxid=0"},
    "`reconfig` by default": {"special reconfig": "error=-102"},
}
"""By the first cell of its row on the page: a pattern for its cases, and part of our answer."""


def listed(answers: Answers) -> dict[str, str]:
    """The cases that ``DIFFERENCES`` names, each with what a node must answer."""
    found = {}
    for cases in DIFFERENCES.values():
        for pattern, expected in cases.items():
            names = [name for name in answers if re.fullmatch(pattern, name)]
            assert names, f"no case matches {pattern}"
            found |= dict.fromkeys(names, expected)
    return found


@pytest.fixture(scope="module")
def node_run(tmp_path_factory: pytest.TempPathFactory) -> tuple[Path, Answers]:
    with Cluster(tmp_path_factory.mktemp("raw"), 1, ["--tick", "1s"]) as cluster:
        cluster.start(SECONDS_MAX)
        return cluster.directory, transcripts(cluster.nodes[1].client_port)


@pytest.fixture
def ours(node_run: tuple[Path, Answers], tmp_path: Path) -> Answers:
    directory, answers = node_run
    link_logs(directory, tmp_path)
    return answers


@pytest.mark.conformance
def test_a_node_answers_as_the_list_of_differences_says(ours: Answers) -> None:
    """A listed case cannot hide another answer."""
    assert len(ours) > 800
    for name, expected in listed(ours).items():
        assert expected in "\n".join(ours[name]), name


@pytest.mark.conformance
@needs_zookeeper
def test_zookeeper_differs_only_in_the_listed_cases(ours: Answers, tmp_path: Path) -> None:
    """In headers, bodies, events and closed connections. A later ZooKeeper may differ in fewer."""
    options = "-Dzookeeper.extendedTypesEnabled=true -Dzookeeper.forceSync=no"
    with Ensemble("zookeeper", tmp_path, 1, JAVA_TOOL_OPTIONS=options) as ensemble:
        theirs = transcripts(ensemble.ports[1][0])
    known = listed(ours)
    differing = [name for name in ours if ours[name] != theirs[name]]
    print(f"{len(ours)} cases, {len(differing)} differ, {len(known)} are listed")
    assert "special unknown 7" in differing  # the comparison can fail
    unlisted = [name for name in differing if name not in known]
    assert not unlisted, "\n".join(
        f"{name}\n  quorate:   {ours[name]}\n  ZooKeeper: {theirs[name]}" for name in unlisted
    )


def test_the_page_names_every_difference() -> None:
    """Each has a row of its own."""
    page = PAGE.read_text(encoding="utf-8")
    assert [name for name in DIFFERENCES if f"| {name} |" not in page] == []
