"""Settings for the advertised client address, ``reconfig`` and read-only mode."""

from typing import Final

from quorate.cluster.addresses import parse_address
from quorate.node.settings.setting import Setting

NOT_ADVERTISED: Final = "none"
AS_LISTEN: Final = "listen"


def parse_client_address(text: str) -> str:
    """``HOST:PORT``, ``listen`` or ``none``.

    Raises:
        SettingsError: it is none of these.
    """
    word = text.strip().lower()
    return word if word in (NOT_ADVERTISED, AS_LISTEN) else str(parse_address(text))


ENSEMBLE_SETTINGS: Final[tuple[Setting, ...]] = (
    Setting(
        "client_address",
        parse_client_address,
        None,
        "HOST:PORT",
        "Client address advertised in /zookeeper/config, listen, or none. If it is not set, "
        "--listen is advertised only in a cluster that has client addresses there already.",
    ),
    Setting.switch(
        "reconfig",
        "on",
        "Allow membership changes by clients that may write /zookeeper/config, initially the "
        "superuser (ZooKeeper: reconfigEnabled).",
    ),
    Setting.switch(
        "read_only",
        "off",
        "Without a quorum, serve reads to clients that ask for it (ZooKeeper: "
        "readonlymode.enabled).",
    ),
)
