"""Lines that are redrawn in place."""

import pytest

from quorate.cli.common.live import Live, bar


@pytest.mark.parametrize("why_not", ["", "pipe", "quiet", "dumb"])
def test_lines_are_replaced_and_erased_on_a_terminal_only(
    why_not: str, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """The cursor goes up as far as the last lines reach, and these fit the screen."""
    monkeypatch.setattr("sys.stderr.isatty", lambda: why_not != "pipe")
    monkeypatch.setenv("TERM", why_not or "xterm")
    monkeypatch.setenv("LINES", "2")
    monkeypatch.setenv("COLUMNS", "25")
    with Live(quiet=why_not == "quiet") as live:
        live.show("a", "b", "c")
        live.show(bar(1, 2))
    drawn = capsys.readouterr().err.replace("\x1b[?7l", "").replace("\x1b[?7h", "")
    expected = f"\r\x1b[Ja\nb\r\x1b[A\x1b[J[{'#' * 12}{'.' * 12}]>\r\x1b[J"
    assert drawn == ("" if why_not else expected)
