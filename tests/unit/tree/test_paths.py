"""Looking up what stands above a path."""

from hypothesis import given
from hypothesis import strategies as st

from quorate.tree.paths import found_above

PATHS = st.lists(st.sampled_from([b"a", b"b", b"aa"]), max_size=5).map(
    lambda names: b"/" + b"/".join(names)
)


class Counted(dict):
    """Counts look-ups."""

    lookups = 0

    def get(self, key):
        self.lookups += 1
        return super().get(key)


@given(PATHS, st.sets(PATHS))
def test_both_ways_to_look_find_the_same(path, known):
    """Whatever is the path or above it, nearest first, however deep the path is."""
    above = [key for key in known if (path + b"/").startswith(key.rstrip(b"/") + b"/")]
    expected = sorted(above, key=len, reverse=True)
    by_path = {key: key for key in known}
    assert found_above(path, by_path) == expected
    deep = path.rstrip(b"/") + b"/x" * 1_000
    assert found_above(deep, by_path) == expected


def test_a_deep_path_is_not_cut_at_each_level():
    """30,000 levels of 60 KB would cost half a second, on every node and for each write."""
    known = Counted({b"/a": 1, b"/b": 2})
    assert found_above(b"/a" * 30_000, known) == [1]
    assert known.lookups == 0
    assert found_above(b"/a/b", known) == [1]
    assert known.lookups == 3
