"""Both ways of reading integers agree with ``struct``."""

import struct
from itertools import product

import pytest

from quorate.protocol import integers


@pytest.mark.parametrize("is_compiled", [False, True])
def test_signs_and_byte_order(monkeypatch, is_compiled):
    """Every combination of edge bytes, at an odd position."""
    monkeypatch.setattr(integers, "_IS_COMPILED", is_compiled)
    for four in map(bytes, product((0, 1, 0x7F, 0x80, 0xFF), repeat=4)):
        data = b"x" + four + four[::-1] + b"\0\0\0\5"
        expected = struct.unpack_from(">iii", data, 1)
        assert integers.int32_at(data, 1) == expected[0]
        assert integers.header_at(data, 1) == expected
