"""Later versions of ``slow_diary.Diary``."""

from dataclasses import dataclass

import quorate
from support import slow_diary

DRAWS: list[int] = []


@quorate.upgrades(slow_diary.Diary)
@dataclass
class DiaryV3(slow_diary.Diary):
    """Its conversion takes as many milliseconds as the first line says, and adds a line."""

    drawn: int = 0

    @classmethod
    def upgrade(cls, old: slow_diary.Diary) -> "DiaryV3":
        slow_diary.spend(old.lines[0])
        return cls([*old.lines, DRAWS.pop() if DRAWS else 3], old.padding, 1)


@quorate.version(3)
@dataclass
class DiaryV4(slow_diary.Diary):
    """A later edit, which knows nothing of that conversion."""

    drawn: int = 0
