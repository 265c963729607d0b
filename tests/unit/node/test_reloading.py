"""SIGHUP: what is taken up at once, what waits for a restart, and files that cannot be used."""

import logging
from collections.abc import Iterator
from pathlib import Path

import pytest

from quorate.cli.certs.dev_authority import DevAuthority
from quorate.node.reloading import Reloader
from quorate.node.security.security import Security
from quorate.node.settings.node_settings import NodeSettings
from quorate.node.settings.sources import load_settings

LOGGER = logging.getLogger("quorate")


@pytest.fixture(autouse=True)
def level_as_before() -> Iterator[None]:
    before = [
        (logging.getLogger(name), logging.getLogger(name).level) for name in ("quorate", "asyncio")
    ]
    yield
    for logger, level in before:
        logger.setLevel(level)


class Reloading:
    """A node's settings file, and the reloader that reads it."""

    def __init__(self, place: Path, text: str) -> None:
        self.file = place / "quorate.toml"
        self.file.write_text(text)
        settings = self.load()
        security = Security(settings.tls, 1, settings.dialled_address)
        self.reloader = Reloader(settings, self.load, security)
        LOGGER.setLevel("INFO")

    def load(self) -> NodeSettings:
        return load_settings({"id": "1", "data": "/d"}, {}, self.file)

    def with_text(self, text: str) -> NodeSettings:
        self.file.write_text(text)
        self.reloader.reload()
        return self.reloader.in_force


def test_the_log_level_changes_and_the_rest_waits(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    """What needs a restart is named with its new value; a secret without it."""
    node = Reloading(tmp_path, "")
    text = 'log_level = "error"\ntick = "3s"\nsuper_digest = "super:c2VjcmV0c2VjcmV0c2VjcmV0c2U="\n'
    assert node.with_text(text).log_level == "error"
    assert LOGGER.level == logging.ERROR
    logged = caplog.messages[-1]
    assert logged.startswith("settings reloaded: log_level error; a restart is needed for tick 3s")
    assert "super_digest another one" in logged
    assert "c2VjcmV0" not in caplog.text
    assert node.with_text('log_level = "info"').tick_ms == 2000
    assert LOGGER.level == logging.INFO


def test_a_broken_file_changes_nothing_and_is_named(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    """The node goes on with what it had."""
    node = Reloading(tmp_path, 'tick = "3s"')
    before = node.reloader.in_force
    assert node.with_text('log_level = "debug"\ntick = 3') is before
    assert LOGGER.level == logging.INFO
    assert (
        f"keeping the old ones: settings file {node.file}:2: tick: '3' has no unit" in caplog.text
    )
    node.file.unlink()
    node.reloader.reload()
    assert node.reloader.in_force is before


def test_sasl_users_are_read_from_where_the_settings_say(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    """Another file, or the same one with other users; a broken one is named."""
    for name in ("one", "two"):
        (tmp_path / name).write_text(f"{name}:secret\n")
        (tmp_path / name).chmod(0o600)
    node = Reloading(tmp_path, f'sasl_users = "{tmp_path}/one"')
    users = node.reloader.in_force.sasl_users
    assert users is not None
    node.with_text(f'sasl_users = "{tmp_path}/two"')
    assert (users.find("one"), users.find("two") is not None) == (None, True)
    assert "restart" not in caplog.text
    (tmp_path / "two").write_text("nonsense\n")
    node.reloader.reload()
    assert "two: line 1 is neither" in caplog.text
    assert users.find("two") is not None


def test_certificates_are_taken_from_new_files_and_new_modes_wait(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    """Files that cannot be used are named, and the ones in use stay."""
    authority = DevAuthority(tmp_path / "certs")

    def text(cert: str, extra: str = "") -> str:
        own = authority.pair("node-1")
        return (
            f'peer_listen = "127.0.0.1:9"\ntls_ca = "{authority.own.cert}"\n'
            f'tls_cert = "{cert}"\ntls_key = "{own.key}"\n{extra}'
        )

    authority.node(1)
    first = authority.pair("node-1").cert
    node = Reloading(tmp_path, text(str(first)))
    second = tmp_path / "second.pem"
    second.write_bytes(first.read_bytes())
    files = node.with_text(text(str(second))).tls.peer_files
    assert files is not None
    assert files.cert == second
    assert "certificates loaded" in caplog.text
    caplog.clear()
    now = node.with_text(text(str(tmp_path / "gone.pem")))
    assert now.tls.peer_files == files
    assert "gone.pem: No such file" in caplog.text
    assert "restart" not in caplog.text, "it would not help"
    now = node.with_text(text(str(second), 'peer_tls = "dial"'))
    assert now.tls.peer_tls == "require"
    assert "a restart is needed for peer_tls dial" in caplog.text
