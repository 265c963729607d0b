"""The settings that put a node in a group."""

import pytest

import quorate
from quorate.cli.cluster.nodes import differences
from quorate.errors import SettingsError
from quorate.node.reloading import changes
from quorate.node.settings.compared_settings import compared_settings
from quorate.node.settings.node_settings import describe
from quorate.node.settings.sources import load_settings

SECRET = "0123456789abcdef" * 4


@pytest.fixture
def flags(tmp_path):
    secret = tmp_path / "secret"
    secret.touch(0o600)
    secret.write_text(SECRET + "\r\n")
    return {
        "id": "1",
        "data": str(tmp_path / "data"),
        "group": "2",
        "groups": "a:1, b:1; c:1",
        "groups_secret_file": str(secret),
    }


def test_flags_and_a_list_in_a_file_mean_the_same(flags, tmp_path):
    """Each group's addresses are one text; the secret is read, and shown nowhere."""
    settings = load_settings(flags, {})
    assert (settings.group, settings.groups) == (2, ("a:1,b:1", "c:1"))
    assert settings.groups_secret_file.secret == SECRET.encode()
    assert SECRET not in f"{settings} {describe(settings)} {compared_settings(settings)}"
    (tmp_path / "node.toml").write_text('groups = ["a:1,b:1", "c:1"]')
    del flags["groups"]
    assert load_settings(flags, {}, tmp_path / "node.toml").groups == settings.groups


@pytest.mark.parametrize(
    ("changed", "words"),
    [
        ({"group": None}, "--group is missing"),
        ({"groups": None, "groups_secret_file": None}, "--groups and --groups-secret-file are"),
        ({"group": "0"}, "from 1 to 255, not 0"),
        ({"groups": "4"}, "only `quorate up` takes a number"),
        ({"groups": "a:1,b:1"}, "quote the list"),
        ({"groups": ";".join(f"a:{port}" for port in range(1, 66))}, "1 to 64 groups, not 65"),
        ({"groups": ";b:1"}, "group 1 must have 1 to 16 addresses"),
        ({"groups": "a:1;b"}, "'b' is not HOST:PORT"),
        ({"groups": "a:1;0.0.0.0:1"}, "every interface"),
        ({"groups": "a:1;b:1,A:1"}, "A:1 is in group 1 and in group 2"),
        ({"groups": "127.0.0.1:2181;b:1"}, "this node's address 127.0.0.1:2181 in group 1"),
        ({"groups_secret_file": "missing"}, "--groups-secret-file: the file .*No such file"),
    ],
)
def test_a_mistake_is_named(flags, changed, words):
    """Settings that cannot make a group are refused before the data directory is touched."""
    given = {key: text for key, text in (flags | changed).items() if text is not None}
    with pytest.raises(SettingsError, match=words):
        load_settings(given, {})


@pytest.mark.parametrize("text", ["", "hunter2", "ab" * 32, f"{SECRET}\n{SECRET}"])
def test_a_weak_secret_is_refused_and_not_repeated(flags, tmp_path, text):
    """A secret is one long line of many different characters."""
    (tmp_path / "secret").write_text(text)
    with pytest.raises(SettingsError, match="openssl rand") as refused:
        load_settings(flags, {})
    assert not text or text not in str(refused.value)


def test_a_secret_that_everybody_can_read_is_refused(flags, tmp_path):
    """Whoever knows it can abort transactions and hand shards over."""
    (tmp_path / "secret").chmod(0o644)
    with pytest.raises(SettingsError, match="chmod 600"):
        load_settings(flags, {})


def test_nodes_that_disagree_are_told_apart(flags, tmp_path):
    """Another number or secret shows in `cluster status`, and a new secret at a reload."""
    first = load_settings(flags, {})
    (tmp_path / "secret").write_text(SECRET[::-1])
    second = load_settings(flags | {"group": "1"}, {})
    found = differences({1: compared_settings(first), 2: compared_settings(second)})
    assert list(found) == ["group", "groups_secret_file"]
    assert changes(first, second) == {"group": "1", "groups_secret_file": "another secret"}


def test_an_embedded_member_is_in_no_group(flags):
    """The error names the alternative."""
    del flags["id"]
    with pytest.raises(SettingsError, match="cannot be in a group; run `quorate serve`"):
        quorate.member(1, **flags)
