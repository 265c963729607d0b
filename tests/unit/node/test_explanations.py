"""Sentences about missing voters, releases, the feature level and certificates."""

import ssl

import pytest

from quorate.node.admin.explanations import missing_links, warnings
from quorate.transports.failures import why, with_names


def test_a_node_names_the_voters_that_it_has_no_link_to() -> None:
    """With the address, where it knows one."""
    assert missing_links({"node_id": 1, "missing": [3, 4], "cluster": {"3": "c:3"}}) == [
        "node 1 has no link to node 3 at c:3",
        "node 1 has no link to node 4",
    ]
    assert missing_links({"node_id": 1}) == []  # it waits to found its cluster


def test_an_upgrade_shows_who_is_behind_and_why() -> None:
    """Equal releases are no news; a setting is told apart from a release and from silence."""
    assert warnings({"releases": {"1": "0.4.0", "2": "0.4.0"}}) == []
    status = {
        "releases": {"1": "0.4.0", "2": "0.4.0", "3": "0.3.0"},
        "leader": 3,
        "members": [{"node_id": node, "active": node != 4} for node in (1, 2, 4)],
        "feature_level": 1,
        "feature_level_held_back_by": [1, 2, 3, 4],
        "feature_level_held_by_setting": [1, 2],
    }
    assert warnings(status) == [
        "releases differ: 0.4.0 on nodes 1, 2; 0.3.0 on node 3",
        (
            "the feature level is held at 1 by nodes 1, 2 (feature_level_max) and "
            "node 3 (no higher level offered) and node 4 (no answer)"
        ),
    ]


def test_a_link_is_named_once_although_both_ends_report_it() -> None:
    """One fault, one line."""
    links = [{"nodes": [3, 1], "reason": "expired"}, {"nodes": [1, 3], "reason": "refused"}]
    assert warnings({"links_outliving_certificates": links}) == [
        "the link between nodes 1 and 3 will not come back after a restart: expired"
    ]


@pytest.mark.parametrize(
    ("cause", "expected"),
    [
        (10, "the certificate of node 2 has expired"),
        (20, "the authority that signed the certificate of node 2 is not trusted by node 1"),
        ("TLSV1_ALERT_UNKNOWN_CA", "node 2 does not know the authority of the certificate of"),
        ("SSLV3_ALERT_CERTIFICATE_EXPIRED", "node 2 says that the certificate of node 1 has"),
        ("SSLV3_ALERT_BAD_CERTIFICATE", "node 2 does not accept the certificate of node 1"),
    ],
)
def test_a_refusal_says_whose_certificate_it_is(cause: int | str, expected: str) -> None:
    """It is read on a third node, where "its" and "our" mean nothing."""
    error: ssl.SSLError
    if isinstance(cause, int):
        error = ssl.SSLCertVerificationError()
        error.verify_code = cause
    else:
        error = ssl.SSLError()
        error.reason = cause
    assert with_names(why(error, serving=False), 1, 2).startswith(expected)


def test_only_a_transaction_that_stays_open_is_a_warning() -> None:
    """Supervisors settle those of dead clients in a second or two."""
    for age_ms, count in ((2_000, 0), (6_000, 1)):
        group = {"why_not_serving": "", "oldest_transaction_ms": age_ms}
        assert len(warnings({"node_id": 1, "leader": 1, "group": group})) == count
