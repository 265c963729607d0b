"""Files of passwords and certificates, as people save and replace them."""

import codecs

import pytest

import quorate
from quorate.cli.certs.dev_authority import DevAuthority
from quorate.client.config.password_file import PasswordFile
from quorate.client.config.tls import tls_context


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
@pytest.mark.parametrize("end", ["", "\n", "\r\n", "\n\n"])
def test_a_password_is_the_one_line_of_its_file(tmp_path, encoding, end):
    """Blanks and colons belong to it."""
    (file := tmp_path / "password").write_bytes(f" pä:ss {end}".encode(encoding))
    assert PasswordFile("ann", str(file), is_sasl=True).latest == " pä:ss "


@pytest.mark.parametrize(
    "data",
    [b"", b"hunter2\nmore", b"hunter2\xff", b"hunter2" * 300, "hunter2".encode("utf-16")],
    ids=len,
)
def test_an_unfit_password_file_is_refused_at_first_and_ignored_later(tmp_path, data):
    """The error does not show its contents."""
    (file := tmp_path / "password").write_text("good")
    login = PasswordFile("ann", str(file), is_sasl=True)
    file.write_bytes(data)
    login.refresh()
    assert login.latest == "good"
    with pytest.raises(quorate.UsageError, match="cannot be used") as caught:
        quorate.connect(f"quorate://ann@a?password_file={file}")
    assert "hunter2" not in str(caught.value)


def test_files_are_followed_through_a_swapped_link(tmp_path, monkeypatch):
    """Kubernetes renews a secret so. The paths are relative, and the program has moved on."""
    for name in ("old", "new"):
        DevAuthority(tmp_path / name).client()
        (tmp_path / name / "password").write_text(name)
        for file in (tmp_path / name).iterdir():
            file.write_bytes(codecs.BOM_UTF8 + file.read_bytes().replace(b"\n", b"\r\n"))
    (tmp_path / "data").symlink_to("old")
    monkeypatch.chdir(tmp_path)
    login = PasswordFile("ann", "data/password", is_sasl=True)
    files = ("data/ca.pem", "data/client.pem", "data/client-key.pem")
    context = tls_context(*files, files)
    (old,) = context._current().get_ca_certs()
    monkeypatch.chdir("old")
    (tmp_path / "data").unlink()
    (tmp_path / "data").symlink_to("new")
    login.refresh()
    (new,) = context._current().get_ca_certs()
    assert (login.latest, new != old) == ("new", True)


def test_the_variable_takes_its_mechanism_from_the_url(monkeypatch):
    """Otherwise the client would send the password itself."""
    monkeypatch.setenv("QUORATE_AUTH", "ann:pw")
    for url in ("quorate://a?auth=sasl", "quorate://bob:his@a?auth=sasl"):
        monkeypatch.setenv("QUORATE_SERVERS", url)
        settings = quorate.connect()._engine.settings
        assert (settings.sasl, settings.credentials) == (("ann", "pw"), ())
