"""The text of a cron expression: its nicknames, and why one is refused.

cronsim decides which fields are valid, but names only the field that is not. This module finds the
term, the reason and what to write instead.

See docs/reference/schedules.md.
"""

import re
from collections.abc import Callable, Sequence
from typing import Final, NamedTuple

EXAMPLE: Final = 'write minute, hour, day, month and weekday, as in "30 9 * * MON-FRI"'

_NICKNAMES: Final = {
    "@hourly": "0 * * * *",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@weekly": "0 0 * * 0",
    "@monthly": "0 0 1 * *",
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
}
_UNTIL_SUNDAY: Final = re.compile(r"(?i)\b(?!0+-|SUN-)(\w+)-(?:0+|SUN)\b")
_QUARTZ: Final = "Quartz counts weekdays from Sunday as 1, so write them as names"


class _Field(NamedTuple):
    name: str
    low: int
    high: int
    values: str


_FIELDS: Final = (
    _Field("second", 0, 59, "0 to 59"),
    _Field("minute", 0, 59, "0 to 59"),
    _Field("hour", 0, 23, "0 to 23"),
    _Field("day-of-month", 1, 31, "1 to 31, L or LW"),
    _Field("month", 1, 12, "1 to 12 or JAN to DEC"),
    _Field("day-of-week", 0, 6, "0 to 7 or SUN to SAT; 5L is the last Friday, FRI#2 the second"),
)


def written_out(expression: str) -> str:
    """The expression without a nickname, and with single spaces. Records of jobs store this."""
    text = " ".join(expression.split())
    return _NICKNAMES.get(text.lower(), text)


def six_fields(words: Sequence[str]) -> list[str]:
    """Five or six words as six for cronsim, which takes Sunday at the end of a range only as 7."""
    return [*["0"] * (len(words) == 5), *words[:-1], _UNTIL_SUNDAY.sub(r"\1-7", words[-1])]


def fault_of(text: str, is_valid: Callable[[str], bool]) -> str:
    """What is wrong with the words of an expression, and the remedy; empty if nothing is.

    Args:
        text: the expression, written out.
        is_valid: whether cronsim takes these six fields.
    """
    words = text.split()
    if re.match(r"(CRON_)?TZ ?=", text):
        return 'the time zone is an argument of its own; give zone="Europe/Berlin"'
    if re.match(r"#|\w+ ?=", text):
        return f"a crontab's comments and variables are no schedule; {EXAMPLE}"
    if text.startswith("@"):
        return _nickname_fault(words)
    if len(words) < 5:
        return f"wrong number of fields; {EXAMPLE}"
    fault = _field_fault(words[:6], is_valid)
    if len(words) == 5 or (len(words) == 6 and not fault):
        return fault
    if len(words) == 7 and re.fullmatch(r"[-*/,0-9]+", words[6]) and (not fault or "?" in text):
        return f"there is no field for the year; leave it out, and write * for ?. {_QUARTZ}"
    if not fault:
        return _command_fault(words, 6)
    if re.match(r"(?i)[-*?~0-9]|SUN|MON|TUE|WED|THU|FRI|SAT", words[5]):
        return fault
    if fault_of_five := _field_fault(words[:5], is_valid):
        return fault if len(words) == 6 else fault_of_five
    return _command_fault(words, 5)


def _nickname_fault(words: Sequence[str]) -> str:
    nickname = words[0].lower()
    if nickname == "@reboot":
        return "@reboot names no time; call the function when your program starts"
    if nickname in _NICKNAMES:
        return _command_fault(words, 1)
    return f"the nicknames are {', '.join(_NICKNAMES)}; for a period, give every_ms"


def _command_fault(words: Sequence[str], count: int) -> str:
    return (
        f"{words[count]!r} is no field, and a schedule has no user, command or comment; "
        f"write only {' '.join(words[:count])!r}"
    )


def _field_fault(words: Sequence[str], is_valid: Callable[[str], bool]) -> str:
    for place, word in enumerate(six_fields(words)):

        def takes(term: str, place: int = place) -> bool:
            return bool(term) and is_valid("* " * place + term + " *" * (5 - place))

        if not takes(word):
            term = next(term for term in word.split(",") if not takes(term))
            field = _FIELDS[place]
            count = " (the first of six fields is the second)" * (len(words) == 6)
            return f"bad {field.name} {term!r}{count}: {_term_fault(term, field, takes)}"
    return ""


def _term_fault(term: str, field: _Field, takes: Callable[[str], bool]) -> str:
    values, slash, step = term.partition("/")
    first, _, last = values.partition("-")
    if first and last and takes(f"{last}-{first}"):
        if slash:
            return "a range cannot run backwards; list its values, with commas"
        return f"a range cannot run backwards; write {first}-{field.high},{field.low}-{last}"
    if slash and takes(values) and not re.fullmatch(r"0*[1-9][0-9]*", step):
        return "a step is a whole number from 1 on, as in */5"
    for pattern, reason in (
        (r"^$", "a list has an empty item; remove the comma, or the space beside it"),
        (r"[^ -~]", "only ASCII digits, letters and signs count; type it again"),
        (r"~|^H\b", "each process would draw another time; choose a number yourself"),
        (r"\?", f"write * in its place. {_QUARTZ}"),
        (r"(?i)^[0-9]+W$", "the nearest weekday is not supported; LW is the last one of a month"),
        (r"^-", "leave out the leading dash"),
    ):
        if re.search(pattern, term):
            return reason
    return f"write {field.values}"
