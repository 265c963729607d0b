"""The comparison after crashes finds what must not happen."""

from support.workloads import CrashLedger, _check_creates, _check_sets


def test_the_crash_check_would_notice() -> None:
    """A lost, a doubled, a moved create and a set too many are all found by the comparison."""
    writer = CrashLedger(1).writers[0]
    writer.created = {b"a": "/n-1", b"b": "/n-2"}
    writer.doubtful = {b"c"}
    found = {b"a": ["/n-9"], b"c": ["/n-3", "/n-4"]}
    problems = "\n".join(_check_creates(writer, found))
    assert "b'a' acknowledged as /n-1, found ['/n-9']" in problems
    assert "b'b' acknowledged as /n-2, found None" in problems
    assert "b'c' was applied 2 times" in problems
    writer.version, writer.sets_doubtful = 5, 1
    assert _check_sets(writer, b"6", 6) == []
    assert "version 8" in _check_sets(writer, b"8", 8)[0]
    assert "version 3" in _check_sets(writer, b"3", 3)[0]
    assert "holds" in _check_sets(writer, b"2", 3)[0]
