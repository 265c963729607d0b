"""The pages about monitoring say what nodes export and write."""

import re

from quorate.events import EVENTS
from quorate.node.admin.metric_catalogue import MACHINE_METRICS, METRICS
from quorate.replication import health, tolerance
from support import ROOT

METRIC_NAMES = [metric.name for metric in (*METRICS, *MACHINE_METRICS)]


def page(name: str) -> str:
    return (ROOT / "docs" / name).read_text(encoding="utf-8")


def test_every_metric_and_event_has_a_row() -> None:
    """The generators go by sections, and none may be outside them."""
    row = re.compile(r"^\| `(\w+)` ", re.MULTILINE)
    assert row.findall(page("reference/metrics.md")) == METRIC_NAMES
    assert row.findall(page("reference/events.md")) == list(EVENTS)


def test_every_kind_of_weakness_is_explained() -> None:
    """Operators meet them in ``/status`` and as labels of a metric."""
    section = page("reference/endpoints.md").partition("## Weaknesses")[2].partition("\n## ")[0]
    kinds = (*tolerance.CONDITIONS, tolerance.LINK, tolerance.CHANGE, tolerance.QUORUM)
    assert [kind for kind in kinds if f"`{kind}`" not in section] == []


def test_every_kind_of_ill_health_is_explained() -> None:
    """Operators meet them in ``/status`` and as labels of a metric."""
    section = page("operations/monitoring.md").partition("## Health")[2].partition("\n## ")[0]
    delays = page("reference/monitoring.md").partition("## When a member")[2].partition("\n## ")[0]
    for text in (section, delays):
        assert [kind for kind in health.CONDITIONS if f"`{kind}`" not in text] == []


def test_pages_name_only_metrics_that_exist() -> None:
    """What the prose tells people to look at is there."""
    text = (
        page("reference/metrics.md")
        + page("operations/monitoring.md")
        + page("operations/checklist.md")
        + page("operations/troubleshooting.md")
        + page("reference/monitoring.md")
        + page("reference/endpoints.md")
    )
    for name in re.findall(r"`(?:max\()?((?:quorate|process)_\w+?)(?:\))?`", text):
        assert any(other.startswith(name) for other in METRIC_NAMES), name
