"""Fragments of the grammar in ``class_grammar.py``: kinds of fields, and what people do to them.

In a statement, ``$`` is the field and ``@`` another field of the same kind; ``key`` is a string and
``n`` a small number. A statement may fail, as ``$.pop()`` does when the field is empty.
"""

from typing import NamedTuple

PRELUDE = """\
import bisect, copy, functools, heapq, itertools, json, logging, operator
from collections import Counter, OrderedDict, defaultdict, deque
from contextlib import contextmanager, suppress
from dataclasses import asdict, dataclass, field, replace
from datetime import datetime, timedelta, timezone
from decimal import Decimal
from enum import Enum
from typing import Any, NamedTuple

import quorate
from quorate import now

log = logging.getLogger("shop")

class SoldOut(quorate.Refused): ...
"""

DEFINITIONS = {
    "Item": """
@dataclass
class Item:
    count: int = 0
    tags: list[str] = field(default_factory=list)

    def bump(self, n):
        self.count += n
        return self
""",
    "Gift": """
@dataclass(frozen=True, slots=True)
class Gift:
    count: int
""",
    "Node": """
class Node:
    def __init__(self, name, parent=None):
        self.name, self.parent, self.children = name, parent, []
        if parent is not None:
            parent.children.append(self)
""",
    "Gauge": """
class Gauge:
    __slots__ = ("_level", "peaks")

    def __init__(self):
        self._level, self.peaks = 0, []

    @property
    def level(self):
        return self._level

    @level.setter
    def level(self, value):
        self.peaks.append(value)
        self._level = value

    def __iadd__(self, n):
        self._level += n
        return self

    def __getitem__(self, n):
        self.peaks.append(-n)
        return self._level
""",
    "Colour": """
class Colour(Enum):
    RED = 0
    GREEN = 1
    BLUE = 2
""",
    "Cell": """
class Cell(NamedTuple):
    row: str
    column: int
""",
    "Job": """
@dataclass(order=True)
class Job:
    due: int
    notes: list[str] = field(default_factory=list, compare=False)
""",
    "Ledger": """
class Ledger:
    def __init__(self):
        self.rows = {'b': 1, 'a': 2}
        self.__reads = 0

    def __setitem__(self, key, n):
        self.rows[key] = n

    def __contains__(self, key):
        self.__reads += 1
        return key in self.rows

    def __iter__(self):
        self.__reads += 1
        yield from self.rows

    def __str__(self):
        self.__reads += 1
        return str(self.__reads)

    def __enter__(self):
        self.rows['open'] = 1
        return self.rows

    def __exit__(self, *error):
        del self.rows['open']

    def __call__(self, key):
        return self.rows.setdefault(key, 0)
""",
    "undoing": """
@contextmanager
def undoing(value):
    with suppress(LookupError):
        yield value
""",
    "passed_on": """
def passed_on(method):
    @functools.wraps(method)
    def wrapper(self, *args, **kwargs):
        return method(self, *args, **kwargs)
    return wrapper
""",
}
"""A module has those that it mentions."""


class Kind(NamedTuple):
    """A kind of field. Statements and expressions are separated by semicolons or lines."""

    hint: str
    small: str
    large: str
    changes: str
    reads: str
    unfit: str = ""


_MAPPING = """
$.pop(key, None); del $[key]; $.popitem(); $.clear(); $ = @; $ = copy.copy(@); $.update(@)
$, @ = @, $; $ |= @; $[key] = $.pop(key); $[key] = $['a']; $ = copy.deepcopy($)
"""
_SEQUENCE = """
$.append(n); $.extend([n, STEP]); $.extend(i * n for i in range(3)); $.pop(); $.remove(n)
$.reverse(); $.clear(); $[0] = n; $[-1] += STEP; del $[0]; $ += [n]; $ = @; $ = @.copy()
$[0], $[-1] = $[-1], $[0]; $.append(@.pop()); list(map($.append, (n, 1)))
$.extend(6 // i for i in (1, n))
"""

KINDS = (
    Kind(
        "int",
        "0",
        "2 ** 62",
        "$ += n; $ -= STEP; $ = $ * 3 + n; $ <<= 20; $, @ = @, $ + 1; $ //= n; $ = int(now())",
        "$ % 1009; divmod($ % 99, n)",
        "$ = key; $ = None",
    ),
    Kind("float", "0.5", "1e300", "$ += n / 10; $ *= -1.5; $ = now(); $ = -0.0; $ /= n", "$"),
    Kind(
        "str",
        "''",
        "'é' * 1500",
        "$ += key; $ = f'{key:>3}{n}{$[:9]}'; $ = $[1:]; $ = key.join(['<', '>']) + '%d' % n",
        "$[-9:]; len($)",
        "$ = n; $ += 'x' * 1_200_000",
    ),
    Kind(
        "str | None", "None", "'x'", "$ = key; $ = None; $ = $.upper(); $ = @ or key", "$", "$ = n"
    ),
    Kind(
        "bytearray",
        "bytearray(b'a')",
        "bytearray(300)",
        "$.append(n); $ += key.encode(); $[0] ^= 1; del $[:1]; $ = @; $.extend(b'ab'); $.reverse()",
        "bytes($[-5:])",
    ),
    Kind(
        "list[int]",
        "[3, 1, 2]",
        "list(range(1000, 1150))",
        _SEQUENCE
        + """$.insert(n, STEP); $.sort(); $.sort(key=lambda x: 6 // (x - n)); $[1:3] = [n]
        del $[::2]
        $[:] = [x for x in $ if x != n]; $ = $[-3:] + [n]; heapq.heappush($, n); heapq.heappop($)
        heapq.heapify($); bisect.insort($, n); operator.setitem($, 0, n); list.append($, n)
        functools.partial($.append, n)(); $ *= n % 2; operator.iadd($, [n]); $.__setitem__(0, n)
        $.sort(reverse=True); heapq.heapreplace($, n); $[0], *_ = n, 1
        $.extend(itertools.repeat(n, 2))
        sorted([n, 2], key=$.append); functools.reduce(operator.iconcat, [[n]], $)""",
        "$[-3:]; sum($); $[n]; max($); tuple($[:2])",
        "$.append(key); $ += [None]; $[:0] = [key]; operator.iadd($, [key]); $ = tuple($)",
    ),
    Kind(
        "deque[int]",
        "deque([1, 2], maxlen=3)",
        "deque(range(1000, 1150), 151)",
        _SEQUENCE
        + "$.appendleft(n); $.popleft(); $.rotate(n); $.extendleft([n, 2]); $.insert(1, n)",
        "list($)[-3:]; $.maxlen; $[0]",
        "$.appendleft(key); $.extend([key])",
    ),
    Kind(
        "dict[str, int]",
        "{'b': 1, 'a': 2}",
        "{'a': 1} | {f'item-{i:030}': i for i in range(90)}",
        _MAPPING
        + """$[key] = n; $[key] += STEP; $[key] = $.get(key, 0) + n; $.setdefault(key, n)
        $.update({key: n}, z=1); $.update((k, 6 // n) for k in 'ab'); $ = dict(sorted($.items()))
        $ = {k: v for k, v in $.items() if v != n}; operator.setitem($, key, n); dict.update($, c=n)
        for $[key] in range(n): pass""",
        "list($)[-3:]; $[key]; sum($.values()); json.dumps($)[-30:]",
        "$[key] = key; $[n] = n; $.update(z=None); $.setdefault('y', key); $['k' * 1_200_000] = n",
    ),
    Kind(
        "defaultdict[str, list[int]]",
        "defaultdict(list)",
        "defaultdict(list, {f'group-{i:070}': [i] for i in range(40)})",
        _MAPPING
        + """$[key].append(n); $[key]; $[key] += [n]; $[key].pop(); heapq.heappush($[key], n)
        '{a}{c}'.format_map($); operator.itemgetter(key)($); list(map($.__getitem__, 'bc'))
        [each.append(n) for each in $.values()]; '%(b)s' % $; '{0[c]}'.format($)""",
        "list($)[-3:]; $[key]; len($['q'])",
        "$[key].append(key); $[n]; $[key] = n",
    ),
    Kind(
        "defaultdict[str, defaultdict[int, int]]",
        "defaultdict(lambda: defaultdict(int))",
        "",
        "$[key][n] += 1; $[key][n]; del $[key][n]; $.pop(key); $[key] = $['a']; $.clear()",
        "$[key][n]; list($)",
        "$[key][key] += 1",
    ),
    Kind(
        "Counter[str]",
        "Counter()",
        "Counter({f'word-{i:030}': i for i in range(90)})",
        _MAPPING
        + "$[key] += n; $.update(key * n); $.subtract([key]); $ += Counter(key); $ -= @; $ = +$",
        "$.most_common(2); $[key]; $.total()",
        "$[n] += 1; $.update([n])",
    ),
    Kind(
        "OrderedDict[str, int]",
        "OrderedDict(b=1, a=2)",
        "OrderedDict((f'page-{i:030}', i) for i in range(90))",
        _MAPPING
        + """$[key] = n; $[key * 2] = STEP; $.move_to_end(key); $.move_to_end(key, last=False)
        $.popitem(last=False); $.setdefault(key, n)""",
        "list($.items())[:2]; next(reversed($), None)",
        "$[key] = [n]",
    ),
    Kind(
        "set[str]",
        "set()",
        "{f'member-{i:030}' for i in range(90)}",
        """$.add(key); $.discard(key); $.remove(key); $ |= {key, 'x'}; $ -= {key}; $ &= @
        $ ^= {key, 'y'}
        $.update('abc'); $.clear(); $ = @; $ = $ | @; $.difference_update('ab'); $.remove(min($))
        $.symmetric_difference_update([key]); $.intersection_update('ab')""",
        "sorted($)[:3]; key in $; $ & {'a', 'b', 'x'}",
        "$.add(n); $ |= {None}",
    ),
    Kind(
        "dict[str, Item]",
        "{'b': Item(), 'a': Item(1)}",
        "{'a': Item()} | {f'order-{i:090}': Item(i, ['new']) for i in range(30)}",
        _MAPPING
        + """$[key] = Item(n); $.setdefault(key, Item()).tags.append(key); $[key].count += n
        $.setdefault(key, Item()).bump(n).bump(1); $[key] = replace($[key], count=n)
        setattr($[key], 'count', n); vars($[key])['count'] = n; $[key].__dict__.update(count=n)
        $[key].tags = $['a'].tags; [each.bump(STEP) for each in $.values()]; $[key] = @.pop(key)
        $[key].__init__(n); object.__setattr__($[key], 'count', n)""",
        "$.get(key); [each.count for each in $.values()][-3:]",
        """$[key] = n; $.setdefault(key, Item()).tags.append(n); $[key] = Item(key)
        $.setdefault(key, Item()).count = None""",
    ),
    Kind(
        "list[Item | Gift]",
        "[Item()]",
        "[Gift(i) if i % 2 else Item(i, ['t' * 200]) for i in range(30)]",
        """$.append(Item(n)); $.append(Gift(n)); $[-1].count += 1; $.pop(0); $.append($[0]); $ = @
        $.sort(key=operator.attrgetter('count')); $.remove(Gift(n)); $.append(@[-1])""",
        "$[-1]; [type(each).__name__ for each in $[-3:]]",
        "$.append(n); $.append(Gift(key))",
    ),
    Kind(
        "dict[str, Any]",
        "{'a': {'n': []}, 'b': (0, [])}",
        "{'rows': [{'id': i, 'text': 't' * 150} for i in range(20)]}",
        _MAPPING
        + """$[key] = {'n': [n, None, 1.0, True]}; $[key] = (n, [key], b'x'); $[key]['n'].append(n)
        $[key][1].append({n}); $[key] = json.loads('[1, {"a": 2.0}]'); $[key] = 2 ** 64 - n
        $.setdefault('log', []).append((key, n)); $['self'] = $
        $[key] = {(n, key): frozenset('ab')}
        $[key][1] += [n]; $[key] = 1; $[key] = True""",
        "list($); type($[key]).__name__",
        "$[key] = object(); $[key] = [(x for x in key)]; $.setdefault('log', []).append(iter(key))",
    ),
    Kind(
        "Node",
        "Node('')",
        "Node('r' * 3000)",
        """$ = Node(key, $); Node(key, $); $ = $.parent or $; $.children.pop().parent = None; $ = @
        $.name += key; $ = $.children[0]; $.note = n; del $.note; $.parent.children.reverse()
        $.name = vars($).pop('name'); $.mark = key; delattr($, 'mark'); $.note += 1""",
        "$.name[-3:]; [child.name for child in $.children]; list(vars($))",
        "$.name = object(); $ = None",
    ),
    Kind(
        "Gauge",
        "Gauge()",
        "",
        "$.level = n; $.level += STEP; $ += n; $[n]; $ = @; $.peaks.clear(); $ = copy.copy($)",
        "$.level; $[n]; $.peaks[-2:]",
        "$.level = object()",
    ),
    Kind(
        "Colour",
        "Colour.RED",
        "",
        "$ = Colour(n); $ = Colour.BLUE; $ = @",
        "$; $.name",
        "$ = n + 1",
    ),
    Kind(
        "Decimal",
        "Decimal('1.50')",
        "",
        "$ += n; $ /= 3; $ = round($ * Decimal('1.07'), 2); $ = Decimal(n).scaleb(2)",
        "$; str($)",
        "$ = key",
    ),
    Kind(
        "datetime",
        "datetime(2024, 2, 28, tzinfo=timezone.utc)",
        "",
        """$ += timedelta(days=n, microseconds=1)
        $ = $.replace(tzinfo=timezone(timedelta(hours=n)))
        $ = datetime.fromtimestamp(now(), timezone.utc); $ = $.replace(tzinfo=None)""",
        "$; $.isoformat()",
        "$ = n",
    ),
    Kind(
        "dict[Cell, tuple[int, list[str]]]",
        "{}",
        "{Cell('r' * 100, i): (i, []) for i in range(30)}",
        """$[Cell(key, n)] = (n, []); $.setdefault(Cell(key, 0), (0, []))[1].append(key)
        del $[key, n]; $.popitem(); $ = @; $[Cell(key, n)] = $.pop((key, 0))""",
        "list($)[-2:]; $.get((key, 0))",
        "$[Cell(key, n)] = (n,); $.setdefault(Cell(key, 0), (0, []))[1].append(n)",
    ),
    Kind(
        "list[list[int]]",
        "[[0] * 2] * 2",
        "[[2 ** 60 + i] * 20 for i in range(20)]",
        """$[n % 2][0] += 1; $.append($[0]); $.append([n]); $[-1].append(n); $[0] = $[0][:]; $.pop()
        $ = [row[:] for row in $]; $ = list(map(list, zip(*$))); bisect.insort($[0], n)
        $[0] = @[-1]
        $.sort(); list(map(list.reverse, $)); max($, key=len).append(n); next(iter($)).clear()""",
        "$[0][:3]; len($)",
        "$[0].append(key); $.append(n)",
    ),
    Kind(
        "list[Job]",
        "[Job(1), Job(1, ['b'])]",
        "[Job(i, ['n' * 100]) for i in range(30)]",
        """heapq.heappush($, Job(n, [key])); heapq.heappop($).notes.append(key); $.sort(); $ = @
        heapq.heappush(@, heapq.heappop($)); bisect.insort($, Job(n)); min($).due += n
        heapq.heappushpop($, Job(n)); heapq.nsmallest(1, $)[0].notes += [key]; $.remove(Job(n))
        for job in $: job.due -= 1""",
        "$[:2]; [asdict(job) for job in $[:1]]",
        "$[0].notes.append(n); heapq.heappush($, Job(n, [n])); $[-1].due = key",
    ),
    Kind(
        "Ledger",
        "Ledger()",
        "",
        """$[key] = n; key in $; list($); sorted($); f'{$}'; str($); '%s' % $; ','.join($); $(key)
        list(map($, 'cd')); [*$]; _, _ = $; dict.fromkeys($); set().update($); max('ab', key=$)
        with $ as rows: rows[key] = 6 // n""",
        "str($); list($)",
        "$[key] = object()",
    ),
    Kind(
        "dict[Any, Any]",
        "{1: 'int', 0.0: 'float', (1, 2): []}",
        "",
        """$[True] = n; $[float(n)] = key; $.pop(n, None); $[n] = $.pop(n); $.setdefault(False, key)
        $.update({1.0: n}); $[1.0, 2].append(n); $[Gift(n)] = n; $[None] = float('nan'); $ = @
        del $[True]; $[frozenset(key)] = $; $[Colour(n % 3)] = {1, Gift(n)}
        for each in $: $.pop(n, None)""",
        "list($)",
    ),
    Kind(
        "set[Any]",
        "{1, 2.0, Gift(0)}",
        "{(i, 'x' * 100) for i in range(30)}",
        """$.add(True); $.add(float(n)); $.discard(n); $.add(Gift(n)); $ -= {1.0, Gift(n)}; $ = @
        $ ^= {n}; $.update([n, (key, n)]); $.add(frozenset({key, 'z'})); $.update([n, []])""",
        "len($); sorted(map(repr, $ - {frozenset({k, 'z'}) for k in 'abc'}))[-3:]",
    ),
)

SURROUNDINGS = (
    "if n % 2:\n    BODY",
    "if key < 'b':\n    BODY\nelse:\n    log.debug('%s: %d', key, n)",
    "for _ in range(2):\n    BODY",
    "turn = 0\nwhile (turn := turn + 1) < n:\n    BODY",
    "try:\n    BODY\nexcept (LookupError, ValueError, ArithmeticError):\n    pass",
    "try:\n    6 // n\nfinally:\n    BODY",
    "try:\n    BODY\n    raise SoldOut(key)\nexcept quorate.Refused:\n    pass",
    "with undoing(self):\n    BODY",
    "def inner():\n    BODY\ninner()",
    "def inner(_):\n    BODY\n    return 0\nmin([1], key=inner)",
    "def steps():\n    yield 1\n    BODY\n    yield 2\nsum(steps())",
    "try:\n    BODY\n    6 // n\nexcept ArithmeticError as error:\n    raise SoldOut(n) from error",
    "match key, n:\n    case ('a', _) | (_, 1):\n        BODY",
)

ENDINGS = (
    "if n == {0}:\n    raise SoldOut(key, n)",
    "if n >= {0}:\n    raise ValueError(f'no {{key}}')",
    "if key == 'b':\n    raise quorate.Refused([n], {{key: (n,)}})",
    "6 // (n - {0})",
    "{{'a': 1, 'b': 2}}[key]",
    "if (self.turns + n) % 3 == {0} % 3:\n    raise quorate.NotYet",
)
"""Refusals, bugs and waits, each for some arguments."""
