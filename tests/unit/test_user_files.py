"""One rule decodes every file that people edit by hand."""

import pytest

from quorate.errors import BadInput
from quorate.user_files import decode_text

TEXT = "first\nZürich\n"


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
def test_utf_8_is_read_with_and_without_a_mark(encoding):
    """The mark is no part of the text."""
    assert decode_text(TEXT.encode(encoding), "f") == TEXT


@pytest.mark.parametrize(
    ("data", "line"),
    [
        (TEXT.encode("latin-1"), 2),
        (b"\xef\xbb\xbfa\n\xfc", 2),
        (TEXT.encode("utf-16"), 1),
        ("first".encode("utf-16-le"), 1),
        (TEXT.encode("utf-32"), 1),
    ],
)
def test_another_encoding_is_refused_with_its_line_and_the_remedy(data, line):
    """The message shows nothing of the file."""
    with pytest.raises(BadInput, match=rf"^f:{line}: this is not UTF-8 text; save") as caught:
        decode_text(data, "f")
    assert "first" not in str(caught.value)
    assert caught.value.__context__ is None
