"""Nodes with and without zlib-ng read each other's files and frames."""

import random
import sys
import zlib

from quorate import checksum


def test_values_equal_zlibs():
    """At sizes around those where vector code takes over, and when a sum is continued."""
    data = random.Random(1).randbytes(70_000)
    for size in (*range(300), 5_121, len(data)):
        assert checksum.crc32(data[:size], 0xFEDCBA98) == zlib.crc32(data[:size], 0xFEDCBA98)


def test_zlib_ng_is_optional(monkeypatch):
    """Without it, zlib is used."""
    monkeypatch.setitem(sys.modules, "zlib_ng.zlib_ng", None)
    assert checksum._fastest() is zlib.crc32
