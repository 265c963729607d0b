"""docs/metrics.md and docs/monitoring.md say what nodes export and write."""

from __future__ import annotations

import re

from metrics_page import METRICS_PAGE, MONITORING_PAGE, metrics_page, monitoring_page

from quorate.events import EVENTS
from quorate.node.admin.metric_catalogue import MACHINE_METRICS, METRICS
from quorate.replication import tolerance

WRITE = "run: python tools/metrics_page.py"


def test_the_page_of_metrics_is_what_is_exported() -> None:
    """Every metric is on the page with its type, labels and meaning, and nothing else is."""
    page = METRICS_PAGE.read_text(encoding="utf-8")
    assert page == metrics_page(), WRITE
    assert re.findall(r"^\| `(\w+)` ", page, re.MULTILINE) == [
        metric.name for metric in (*METRICS, *MACHINE_METRICS)
    ]


def test_the_table_of_events_is_what_is_written() -> None:
    """Every event is in the table with its level and words."""
    page = MONITORING_PAGE.read_text(encoding="utf-8")
    assert page == monitoring_page(page), WRITE
    named = set(re.findall(r"^\| `(\w+)` \|", page.partition("<!-- events")[2], re.MULTILINE))
    assert named == set(EVENTS)


def test_every_kind_of_weakness_is_explained() -> None:
    """Operators meet them in ``/status`` and as labels of a metric."""
    page = MONITORING_PAGE.read_text(encoding="utf-8")
    section = page.partition("## Fault tolerance")[2].partition("\n## ")[0]
    kinds = (*tolerance.CONDITIONS, tolerance.LINK, tolerance.CHANGE, tolerance.QUORUM)
    assert [kind for kind in kinds if f"`{kind}`" not in section] == []


def test_pages_name_only_metrics_and_events_that_exist() -> None:
    """What the prose tells people to look at is there."""
    names = {metric.name for metric in (*METRICS, *MACHINE_METRICS)} | set(EVENTS)
    for page in (METRICS_PAGE, MONITORING_PAGE):
        text = page.read_text(encoding="utf-8")
        for name in re.findall(r"`(?:max\()?((?:quorate|process)_\w+?)(?:\))?`", text):
            assert name in names or any(other.startswith(name) for other in names), name
