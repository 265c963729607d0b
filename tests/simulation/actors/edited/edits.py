"""Random edits of a program. Each changes a copy in place, and returns the things it touched."""

from copy import deepcopy
from functools import partial
from itertools import product

from simulation.actors.edited.program import ENUMS, ERRORS, RECORDS, Part


def edit(author, program, earlier, kinds):
    """The program after one more edit; ``earlier`` has all programs that were ever deployed."""
    while True:
        kind = author.choice(kinds or list(EDITS))
        for _ in range(4):
            new = deepcopy(program)
            touched = EDITS[kind](author, new)
            is_usable = new != program and new.is_valid()
            if is_usable and not any(_reuses_a_name(old, new) for old in [*earlier, program, new]):
                new.edits.append((kind, frozenset(it.uid for it in touched)))
                return new
        kinds = ()


def _reuses_a_name(old, new):
    """Whether a name has got another meaning, which no reader of the two sources could notice."""
    for one, other in product(old.classes, new.classes):
        if one.uid == other.uid:
            names = [it.name for it in other.parts]
            pairs = product(one.parts, other.parts)
            is_reused = any(a.name == b.name and a.uid != b.uid for a, b in pairs)
            if is_reused or set(names) & set(other.drops):
                return True
        elif one.full_name == other.full_name or (
            one.bare_name == other.bare_name and old.is_unique(one) and new.is_unique(other)
        ):
            return True
    return False


def _insert(author, things, thing):
    things.insert(author.randint(0, len(things)), thing)


# ---- fields, members and parameters --------------------------------------------------------------


def _of_parts(change, kinds, author, program):
    owners = [it for it in program.classes + program.methods if it.kind in kinds and it.parts]
    if not owners:
        return []
    owner = author.choice(owners)
    return [owner, *(change(author, program, owner, author.choice(owner.parts)) or ())]


def _add(author, program, owner, _):
    cls = program.actor if owner.kind == "command" else owner
    _insert(author, owner.parts, author.part(program, cls))


def _remove(author, program, owner, part):
    owner.parts.remove(part)


def _drop(author, program, owner, part):
    owner.parts.remove(part)
    owner.drops.append(part.name)


def _reorder(author, program, owner, _):
    author.shuffle(owner.parts)


def _rename(author, program, owner, part):
    part.name = author.name("M").upper() if owner.kind in ENUMS else author.name("f")


def _change_default(author, program, owner, part):
    if part.hint in (("int",), ("str",)) or program.enum_of(part.hint):
        part.default = author.default(program, part.hint)


def _inherit(author, program, owner, part):
    part.is_inherited ^= owner.kind != "NamedTuple"


def _move(author, program, owner, part):
    """In another class, it means something else."""
    other = author.choice(program.of(*ENUMS if owner.kind in ENUMS else (*RECORDS, "actor")))
    if not part.hint or part.hint in (("int",), ("str",)) or program.enum_of(part.hint):
        owner.parts.remove(part)
        _insert(author, other.parts, Part(next(author.uids), part.name, part.hint, part.default))
    return [other]


# ---- methods -------------------------------------------------------------------------------------


def _of_methods(verb, author, program):
    method = author.choice(program.methods)
    if verb == "add":
        _insert(author, program.methods, method := author.method(program, method.kind))
    elif verb == "remove":
        program.methods.remove(method)
    elif verb == "reorder":
        author.shuffle(program.methods)
    elif verb == "rename":
        method.name = author.name("do_")
    else:
        method.is_inherited ^= True
    return [method]


# ---- classes and modules -------------------------------------------------------------------------


def _declare(program, cls):
    cls.declared = cls.declared or (cls.name if program.is_unique(cls) else cls.full_name)


def _of_classes(verb, kinds, author, program, *, is_declared=False):
    cls, module = author.choice(program.of(*kinds)), author.choice(program.modules)
    if is_declared and verb != "remove":
        _declare(program, cls)
    if verb == "add":
        return [author.add_class(program, author.choice(kinds), module)]
    if verb == "duplicate":
        return [cls, author.add_namesake(program, cls, module)]
    if verb == "remove":
        program.actor.drops += [cls.bare_name] * (is_declared and program.is_unique(cls))
        program.classes.remove(cls)
    elif verb == "reorder":
        program.classes.remove(cls)
        _insert(author, program.classes, cls)
    elif verb == "rename":
        cls.name = author.name("C")
    else:
        if cls.kind == "actor" or author.random() < 0.5:
            index = program.modules.index(cls.module) + (cls.kind not in ENUMS)
            program.modules.insert(index, module := author.name("shop_"))
        _put_into(cls, module)
    return [cls]


def _put_into(cls, module):
    """A worker refuses an actor's class that has moved, unless it declares its name."""
    if cls.kind == "actor":
        cls.declared = cls.declared or cls.name
    cls.module = module


def _of_modules(verb, author, program, *, is_declared=False):
    modules, new = program.modules, author.name("shop_")
    old = author.choice(modules)
    inside = [it for it in program.classes if it.module == old]
    if verb == "add":
        _insert(author, modules, new)
        cls = author.choice(program.of("event", *ERRORS))
        return [cls, author.add_namesake(program, cls, new)]
    if verb == "reorder":
        modules.remove(old)
        _insert(author, modules, old)
        return inside
    if verb == "remove":  # its classes go into another
        if (new := author.choice(modules)) != old:
            modules.remove(old)
    else:
        new = f"{new}.{old.rpartition('.')[2]}" if verb == "move" else new
        modules[modules.index(old)] = new
    for cls in inside:
        if is_declared:
            _declare(program, cls)
        _put_into(cls, new)
    return inside


def _all_edits():
    usual = {"add {}": _add, "remove {}": _remove, "reorder {}": _reorder, "rename {}": _rename}
    stored = usual | {"remove {}, declared": _drop, "move {}": _move}
    of_fields = stored | {"inherit {}": _inherit, "change default of {}": _change_default}
    for noun, kinds, changes in (
        ("field", ("actor",), of_fields),
        ("nested field", RECORDS, of_fields),
        ("member", ENUMS, stored),
        ("parameter", ("command",), usual),
    ):
        for title, change in changes.items():
            yield title.format(noun), partial(_of_parts, change, kinds)
    verbs, naming = ("add", "remove", "reorder", "rename", "move"), ("rename", "move")
    for verb in verbs:
        yield f"{verb} method", partial(_of_methods, verb)
        yield f"{verb} module", partial(_of_modules, verb)
    for verb in naming:
        yield f"{verb} module, declared", partial(_of_modules, verb, is_declared=True)
    for noun, kinds, plain, declared in (
        ("class", ENUMS + RECORDS, (*verbs, "duplicate"), (*naming, "remove")),
        ("exception", ERRORS, (*verbs, "duplicate"), naming),
        ("actor", ("actor",), naming, naming),
    ):
        for verb in plain:
            yield f"{verb} {noun}", partial(_of_classes, verb, kinds)
        for verb in declared:
            yield f"{verb} {noun}, declared", partial(_of_classes, verb, kinds, is_declared=True)


EDITS = dict(_all_edits())
"""By kind. "declared" is with ``@quorate.named`` or ``@quorate.drops``."""
