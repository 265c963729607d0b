"""What is checked of every experiment."""

from xml.etree import ElementTree as ET

from quorate.cli.learn import terminal
from quorate.lab.lessons.figures import NARROW_PX, draw


def checked_result(experiment, capsys, monkeypatch):
    """Run it; its text must have 60 columns, and text and pictures must show every figure."""
    monkeypatch.setenv("COLUMNS", "60")
    result = experiment.run(lambda _: None)
    terminal.show_result(experiment, result)
    text = capsys.readouterr().out
    assert result.figures
    assert max(map(len, text.splitlines())) <= 60
    for shape in ((result.columns,), (1, NARROW_PX)):
        picture = ET.fromstring(draw(experiment.title, result.figures, *shape))
        for shown in (text, " ".join(picture.itertext())):
            assert all(figure.title in " ".join(shown.split()) for figure in result.figures)
    return result
