"""Settings that should be equal on all nodes; ``quorate cluster status`` compares them.

A cluster works while they differ, as during a rolling change, but clients then see different
behaviour on different nodes, or one node starts elections sooner. Per-machine limits (connections,
memory, disk) are not compared.
"""

from quorate.node.settings.node_settings import BY_KEY, NodeSettings, describe

COMPARED = (
    *("election_timeout", "heartbeat", "reads", "clock_drift_bound"),
    *("tick", "session_timeout_min", "session_timeout_max"),
    *("request_max", "path_max", "reply_max"),
    *("require_auth", "superusers", "super_digest", "reconfig", "read_only"),
    *("digest_algorithm", "exists_needs_read"),
    *("peer_tls", "client_tls"),
    *("group", "groups_secret_file"),
)

assert set(COMPARED) <= set(BY_KEY)


def compared_settings(settings: NodeSettings) -> dict[str, str]:
    """Their values as text; a secret shows only whether it is set, or a fingerprint."""
    in_force = describe(settings)
    if secret := settings.groups_secret_file:
        in_force["groups_secret_file"] = f"a secret with fingerprint {secret.fingerprint}"
    return {key: in_force[key] for key in COMPARED}
