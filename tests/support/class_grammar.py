"""Writes a class from a seed, with its later edits and a story of what happens to its objects."""

import re
from random import Random
from textwrap import indent
from typing import Any, NamedTuple

from support.class_fragments import DEFINITIONS, ENDINGS, KINDS, PRELUDE, SURROUNDINGS, Kind

COMMANDS, QUERIES = ("first", "second", "third", "fourth"), ("look",)
PATHS = ("/busy", "/quiet")
STEPS = 30


class Field(NamedTuple):
    name: str
    kind: Kind
    default: str
    is_nested: bool

    @property
    def place(self) -> str:
        return f"self.part.{self.name}" if self.is_nested else f"self.{self.name}"


class Story(NamedTuple):
    """Steps are ``["call", path, method, key, n]``, ``["switch", text]`` and ``["mark"]``."""

    seed: int
    texts: list[str]
    steps: list[list[Any]]


def _as_default(value: str) -> str:
    if not re.search(r"[(\[{]", value):
        return value
    factory = {"{}": "dict", "[]": "list"}.get(value, f"lambda: {value}")
    return f"field(default_factory={value[:-2] if value[:-2].isalpha() else factory})"


class Writer:
    """The present version of a class ``Shop``."""

    def __init__(self, random: Random) -> None:
        self.random = random
        self.style = random.choice(("@dataclass", "@dataclass", "@dataclass(slots=True)", ""))
        self.is_large = random.random() < 0.4
        self.step = 2
        self.fields: list[Field] = []
        for kind in random.sample(KINDS, random.randint(1, 3)):
            for _ in range(random.randint(1, 2)):
                self.add_field(kind, is_nested=random.random() < 0.25)
        self.methods = {name: self.method(name) for name in (*COMMANDS, *QUERIES)}

    def add_field(self, kind: Kind, *, is_nested: bool) -> None:
        is_large = self.is_large and self.random.random() < 0.5
        default = (is_large and kind.large) or kind.small
        self.fields.append(Field(f"f{len(self.fields)}", kind, default, is_nested))

    def _pick(self, phrases: str) -> str:
        return self.random.choice([each.strip() for each in re.split("[;\n]", phrases.strip())])

    def _about(self, field: Field, phrases: str) -> str:
        other = self.random.choice([each for each in self.fields if each.kind is field.kind])
        return self._pick(phrases).replace("@", other.place)

    def statement(self) -> str:
        random = self.random
        field = random.choice(self.fields)
        is_unfit = field.kind.unfit and random.random() < 0.12
        text = self._about(field, field.kind.unfit if is_unfit else field.kind.changes)
        chance = random.random()
        if chance < 0.15:
            text = f"it = {field.place}\n{text.replace('$', 'it')}"
        elif chance < 0.2:
            owner = field.place.rpartition(".")[0]
            text = f"it = getattr({owner}, '{field.name}')\n{text.replace('$', 'it')}"
            text += f"\nsetattr({owner}, '{field.name}', it)"
        elif chance < 0.28:  # the same value under a second name, which has no annotation
            text = f"self.spare = $\n{text}"
        elif chance < 0.33:
            text = f"if type(self.spare) is type($):\n    {text.replace('$', 'self.spare')}"
        text = text.replace("$", field.place)
        if is_unfit:
            text = f"if n % 2 == {random.randrange(2)}:\n{indent(text, '    ')}"
        while random.random() < 0.25:
            around = random.choice(SURROUNDINGS)
            text = re.sub(r"( +)BODY", lambda found, body=text: indent(body, found[1]), around)
        return text

    def method(self, name: str) -> str:
        random, is_query = self.random, name in QUERIES
        lines = [self.statement() for _ in range(random.randint(not is_query, 3 - is_query))]
        for _ in range(random.choice((0, 1, 1, 2))):
            ending = random.choice(ENDINGS[:-1] if is_query else ENDINGS)
            at = random.choice((len(lines), random.randint(0, len(lines))))
            lines.insert(at, ending.format(random.randrange(1, 4)))
        field = random.choice(self.fields)
        lines.append(f"return {self._about(field, field.kind.reads).replace('$', field.place)}")
        head = f"@quorate.{'query' if is_query else 'command'}\n"
        head += "@passed_on\n" * (random.random() < 0.1) + f"def {name}(self, key: str, n: int):\n"
        if random.random() < 0.2:
            head += f"    return self._{name}(key, n)\n\ndef _{name}(self, key, n):\n"
        return head + indent("\n".join(["self.turns += 1"] * (name == "first") + lines), "    ")

    def _record(self, name: str, fields: list[tuple[str, str, str]]) -> str:
        if self.style:
            lines = [f"{n}: {hint} = {_as_default(new)}" for n, hint, new in fields]
        else:
            lines = ["def __init__(self):", *(f"    self.{n} = {new}" for n, _, new in fields)]
        return f"\n{self.style}\nclass {name}:\n" + indent("\n".join(lines), "    ") + "\n"

    def text(self) -> str:
        top, nested = (
            [(f.name, f.kind.hint, f.default) for f in self.fields if f.is_nested is is_nested]
            for is_nested in (False, True)
        )
        top += [("turns", "int", "0"), ("spare", "Any", "None")]
        top += [("ballast", "str", "'b' * 3000")] * self.is_large
        top += [("part", "Part", "Part()")] * bool(nested)
        body = self._record("Part", nested) * bool(nested) + self._record("Shop", top)
        body += "".join(f"\n{indent(each, '    ')}\n" for each in self.methods.values())
        source = body + "".join(each.kind.changes for each in self.fields)  # an edit drops no class
        used = "".join(text for name, text in DEFINITIONS.items() if name in source)
        return f"{PRELUDE}\nSTEP = {self.step}\n{used}{body}"

    def edit(self) -> None:
        """Change the constant, or a method, or add a field and use it."""
        chance = self.random.random()
        self.step += chance < 0.4
        if chance > 0.65:
            self.add_field(self.random.choice(KINDS), is_nested=False)
        if chance > 0.2:
            name = self.random.choice(list(self.methods))
            self.methods[name] = self.method(name)


def story(seed: int) -> Story:
    random = Random(seed)
    writer = Writer(random)
    texts, sizes, active = [writer.text()], [len(writer.fields)], 0
    steps: list[list[Any]] = []
    edits_at = random.sample(range(3, STEPS - 3), random.choice((0, 1, 1, 2)))
    for number in range(STEPS):
        if number in edits_at:
            if active and sizes[active - 1] == sizes[active] and random.random() < 0.7:
                active -= 1  # a rollback
            else:
                writer.edit()
                if (text := writer.text()) == texts[active]:
                    continue
                active = len(texts)
                texts.append(text)
                sizes.append(len(writer.fields))
            steps.append(["switch", active])
        if random.random() < 0.03:
            steps.append(["mark"])
        path, name = PATHS[random.random() < 0.15], random.choice((*COMMANDS, *QUERIES))
        steps.append(["call", path, name, random.choice("aabc"), random.randrange(4)])
    return Story(seed, texts, steps)
