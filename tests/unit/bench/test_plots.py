"""Who cannot plot is told before anything is measured."""

import plots
import pytest


def test_a_plot_is_refused_at_once_without_matplotlib(monkeypatch: pytest.MonkeyPatch) -> None:
    """The message says what to install."""
    monkeypatch.setattr(plots, "find_spec", lambda _: None)
    with pytest.raises(SystemExit, match="pip install -e"):
        plots.picture("plot.svg")
