"""What a function changes is read from its bytecode."""

import pytest

from quorate.actors.bytecode import MUTATORS, changed_paths


@pytest.mark.parametrize(
    ("body", "paths"),
    [
        ("self.n = f(it)", ["n"]),
        ("self.n += 1", ["n"]),
        ("self.a, self.b = it, it", ["a", "b"]),
        ("self.rows[f(it)] += 1", ["rows"]),
        ("self.rows[it].n = 1", ["rows.n"]),
        ("self.rows[1:] = it", ["rows"]),
        ("del self.rows[it]", ["rows"]),
        ("rows = self.rows; rows.append(1)", ["rows"]),
        ("for _, row in self.rows.items(): row.n = 0", ["rows.items.n"]),
        ("it += [1]", [""]),
        ("it += 1", []),
        ("it = list(it); it.sort()", []),
        ("it.clear()", [""]),
        ("self._log.append(self.n)", ["_log"]),
        ("SEEN.append(len(self.rows))", []),
        ("rows = []; rows.append(self.rows); rows[self.n] = it", []),
        ("rows = list(self.rows); rows.sort()", []),
        ("rows = self.rows.copy(); rows.sort()", []),
        ("rows = [self.n]; rows.append(1)", []),
        ("rows = self.rows[:]; rows.sort()", []),
        ("rows = self.rows[::it]; rows.sort()", []),
        ("self.rows[:] = it", ["rows"]),
        ("[row.clear() for row in self.rows]", ["rows"]),
        ("rows = self.rows + it; rows.sort()", []),
        ("rows = [row for row in self.rows]; rows.sort()", []),
        ("row = {'n': self.n, 'it': it}; row['at'] = 1", []),
    ],
)
def test_changed_paths(body, paths):
    """Changes to copies and to globals do not count."""
    module = compile(f"def work(self, it):\n    {body}", "", "exec")
    assert sorted(map(".".join, changed_paths(module.co_consts[0], MUTATORS))) == paths
