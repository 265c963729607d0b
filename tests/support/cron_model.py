"""cron(8) as a daemon that wakes every minute and looks at its clock."""

import random
from datetime import UTC, datetime, timedelta, tzinfo

MINUTE = timedelta(minutes=1)
MONTHS = ["jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec"]
WEEKDAYS = ["sun", "mon", "tue", "wed", "thu", "fri", "sat"]
FIELDS = ((0, 59, []), (0, 23, []), (1, 31, []), (1, 12, MONTHS), (0, 7, WEEKDAYS))


def values(field: str, low: int, high: int, names: list[str]) -> set[int]:
    found: set[int] = set()
    for term in field.lower().split(","):
        ends, _, step = term.replace("*", f"{low}-{high}").partition("/")
        numbers = [low + names.index(end) if end in names else int(end) for end in ends.split("-")]
        first, last = numbers[0], numbers[-1]
        found.update(range(first, (7 if first > last == 0 else last) + 1, int(step or 1)))
    return found


class Entry:
    """The five fields of a crontab's line."""

    def __init__(self, text: str) -> None:
        words = text.split()
        self.sets = [values(word, *field) for word, field in zip(words, FIELDS, strict=True)]
        self.is_wild = words[0][0] == "*" or words[1][0] == "*"
        self.needs_both_days = words[2][0] == "*" or words[4][0] == "*"

    def matches(self, time: datetime) -> bool:
        minutes, hours, days, months, weekdays = self.sets
        if time.minute not in minutes or time.hour not in hours or time.month not in months:
            return False
        hits = time.day in days, bool({time.isoweekday(), time.isoweekday() % 7} & weekdays)
        return all(hits) if self.needs_both_days else any(hits)

    def starts_ms(self, zone: tzinfo, begin: datetime, end: datetime) -> list[int]:
        """When the daemon starts the command, after ``begin`` and until ``end``."""
        found, now = [], begin.astimezone(UTC)
        served = now.astimezone(zone).replace(tzinfo=None)
        while (now := now + MINUTE) <= end:
            clock = now.astimezone(zone).replace(tzinfo=None)
            if self.is_wild or abs(clock - served - MINUTE) > timedelta(hours=3):
                served = clock - MINUTE
            is_due = False
            while served < clock:
                served += MINUTE
                is_due |= self.matches(served)
            if is_due:
                found.append(int(now.timestamp()) * 1000)
        return found


def random_field(rng: random.Random, low: int, high: int, names: list[str]) -> str:
    """A field in the grammar of crontab(5)."""

    def spelled(number: int) -> str:
        name = names[(number - low) % len(names)] if names else str(number)
        return rng.choice([str(number), f"{number:02}", name, name.upper(), name.title()])

    def term() -> str:
        first, last = map(spelled, sorted(rng.sample(range(low, high + 1), 2)))
        step = rng.choice([1, 2, 3, 7, high, 100])
        return rng.choice(["*", f"*/{step}", first, f"{first}-{last}", f"{first}-{last}/{step}"])

    return ",".join(term() for _ in range(rng.choice([1, 1, 2, 3])))
