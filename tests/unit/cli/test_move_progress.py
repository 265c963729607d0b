"""The progress lines of ``quorate groups move``."""

from unittest.mock import Mock

from quorate.cli.groups import regroup
from quorate.protocol.moves import Progress


def test_a_closed_pipe_does_not_end_the_move(monkeypatch):
    """The error would end the procedure, and the command would wait for it for ever."""
    monkeypatch.setattr(regroup.click, "echo", echo := Mock(side_effect=BrokenPipeError))
    regroup._Meter().show(1, Progress(b"/p", 2))
    assert echo.called
