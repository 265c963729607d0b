"""Importing quorate takes over the stop signals only in a node's own process."""

import pytest

from quorate.stop_signals import is_serve_command


@pytest.mark.parametrize(
    ("argv", "orig_argv", "is_node"),
    [
        ("/bin/quorate serve --id 1", "python /bin/quorate serve --id 1", True),
        ("-m serve --id 1", "python -X dev -m quorate serve --id 1", True),
        ("/bin/quorate serve --check", "python /bin/quorate serve --check", False),
        ("/bin/quorate status", "python /bin/quorate status", False),
        ("-m serve", "python -m shop serve", False),
        ("shop.py serve", "python shop.py serve", False),
        ("", "", False),
    ],
)
def test_programs_keep_their_signals(argv: str, orig_argv: str, is_node: bool) -> None:
    """An application may have a command ``serve`` too; an interrupted check must not exit 0."""
    assert is_serve_command(argv.split(), orig_argv.split()) is is_node
