"""Gives each function of a syntax tree a second body, which reports to the meter.

    def add(self, n):
        if (meter := HERE.meter) is None:
            self.total = self.total + size(n)
        else:
            meter.left -= 12
            if meter.left < 0: meter.fail()
            total = meter.charge_result(self.total + meter.callee(size)(n))
            meter.before_setattr(self, "total").total = total

A block is charged for its syntax on entry; calls of the meter (*hooks*) add the costs that depend
on values. ``HERE`` is a constant of the code object. Added variables begin with ``@``, so they
cannot clash with the user's. The input tree is never modified.
"""

import ast
import copy
from typing import Any, Final

from quorate.objects.metering import costs
from quorate.objects.metering.syntax import (
    Function,
    assignment,
    attribute,
    changed,
    deletion,
    has,
    in_scope,
    is_none,
    literal,
    placed,
    variable,
)

MARK: Final = "\0quorate:"
"""The prefix of the placeholder constant for ``HERE``; the function's line and column follow."""

_STEP: Final = 8
"""Syntax is weighed in eighths of a step. Step counts are replicated state; see costs.py."""

_WEIGHTS: Final[dict[type, int]] = {
    **dict.fromkeys((ast.Name, ast.Attribute, ast.Compare, ast.BoolOp, ast.IfExp), 1),
    **dict.fromkeys((ast.BinOp, ast.UnaryOp, ast.keyword, ast.MatchValue), 2),
    **dict.fromkeys((ast.Tuple, ast.Yield, ast.For), 6),
    **dict.fromkeys((ast.List, ast.JoinedStr, ast.FormattedValue, ast.Slice), 10),
    **dict.fromkeys((ast.Dict, ast.Set, ast.Lambda, ast.FunctionDef, ast.MatchClass), 28),
    **dict.fromkeys((ast.ListComp, ast.SetComp, ast.DictComp, ast.GeneratorExp), 64),
    **dict.fromkeys((ast.Raise, ast.With, ast.Import, ast.ImportFrom), 80),
    ast.ClassDef: 40_000,
}
_HOOK_WEIGHTS: Final = {
    **dict.fromkeys(("callee", "in_place", "charge_items"), 28),
    **dict.fromkeys(("before_setattr", "before_delattr"), 48),
}
_HOOK_WEIGHT: Final = 14

_UNCOUNTED: Final = frozenset(
    f"__{name}__" for name in ("hash", "eq", "ne", "lt", "le", "gt", "ge", "len", "bool")
)
"""Methods charged to the spare budget: how often they run varies by Python and hash seed."""

_CHARGED_FIRST: Final = (ast.Mult, ast.Pow, ast.LShift, ast.Mod, ast.FloorDiv)
_DISPLAYS: Final = (ast.Constant, ast.Tuple, ast.List, ast.Set, ast.Dict)
_UNTOUCHED: Final = ("annotation", "returns", "type_params", "pattern")
_METER: Final = "@meter"


def mark_of(function: Function) -> str:
    """The constant by which the code object of a rewritten function is found."""
    return f"{MARK}{function.lineno}:{function.col_offset}"


def rewritten(statement: ast.stmt) -> Any:
    """Return a copy of a top-level statement in which every function is instrumented."""
    return ast.fix_missing_locations(_PlainCopier("", {}).visit(statement))


class _PlainCopier:
    """Copies a syntax tree without metering it, but instruments the functions defined in it."""

    def __init__(self, owner: str, done: dict[ast.AST, Any], *, is_function: bool = False) -> None:
        self.owner, self.done, self.is_function = owner, done, is_function

    def visit(self, node: Any) -> Any:
        if isinstance(node, list):
            return [self.visit(each) for each in node]
        if not isinstance(node, ast.AST) or not node._fields:
            return node
        if isinstance(node, (ast.Global, ast.Nonlocal)) and self.is_function:
            return placed(ast.Pass(), node)  # declared once, above both bodies
        if isinstance(node, Function):
            return self.function(node)
        if isinstance(node, ast.ClassDef):
            return self.cls(node)
        return self.other(node)

    def other(self, node: Any) -> Any:
        if isinstance(node, ast.AnnAssign):  # pydantic calls the lambdas in a field's annotation
            return self.children(node, annotation=self.visit(node.annotation))
        return self.children(node)

    def children[N: ast.AST](self, node: N, **given: Any) -> N:
        for name, value in ast.iter_fields(node):
            if name not in given and name not in _UNTOUCHED:
                given[name] = self.visit(value)
        return changed(node, **given)

    def cls(self, node: ast.ClassDef) -> Any:
        return self.children(node, body=_PlainCopier(node.name, self.done).visit(node.body))

    def function(self, node: Function, **given: Any) -> Any:
        if node not in self.done:
            self.done[node] = _both_bodies(node, self.owner, self.done)
        return self.children(node, body=self.done[node], **given)


def _both_bodies(node: Function, owner: str, done: dict[ast.AST, Any]) -> Any:
    here = attribute(ast.Constant(mark_of(node)), "meter")
    plain = _PlainCopier(owner, done, is_function=True)
    if isinstance(node, ast.Lambda):
        metered = _MeteringCopier(owner, done, here, may_assign=False)
        value = metered.visit(node.body)
        pay = metered.hook("charge", ast.Constant(2 + metered.weight // _STEP))
        paid = ast.BoolOp(ast.Or(), [pay, value])
        return placed(ast.IfExp(is_none(here), plain.visit(node.body), paid), node.body)
    has_text = ast.get_docstring(node, clean=False) is not None
    head, body = node.body[:has_text], node.body[has_text:] or [placed(ast.Pass(), node)]
    head += [each for each in in_scope(body) if isinstance(each, (ast.Global, ast.Nonlocal))]
    metered = _MeteringCopier(owner, done, variable(_METER), may_assign=True)
    overflow = ast.ExceptHandler(
        attribute(variable(_METER), "TOO_DEEP"), None, [metered.do("overflow")]
    )
    second: list[Any] = [ast.Try(metered.block(body, 2 * _STEP), [overflow], [], [])]
    if has(body, ast.Global):
        second.insert(0, metered.do("mark_opaque"))
    if node.name in _UNCOUNTED:
        refund = metered.do("refund", variable("@left"))
        second = [
            assignment("@left", attribute(variable(_METER), "left")),
            ast.Try(second, [], [], [refund]),
        ]
    elif node.name == "__del__":
        apart = ast.withitem(metered.hook("separate"), ast.Name(_METER, ast.Store()))
        second = [ast.With([apart], second)]
    is_plain = is_none(ast.NamedExpr(ast.Name(_METER, ast.Store()), here))
    choice = ast.If(is_plain, [deletion(_METER), *plain.visit(body)], second)
    return [
        *head,
        placed(choice, changed(node, end_lineno=node.lineno, end_col_offset=node.col_offset)),
    ]


class _MeteringCopier(_PlainCopier):
    """Copies a function's body, inserting calls of the meter and summing the static cost."""

    def __init__(
        self, owner: str, done: dict[ast.AST, Any], meter: ast.expr, *, may_assign: bool
    ) -> None:
        super().__init__(owner, done, is_function=True)
        self._meter, self.may_assign = meter, may_assign
        self.weight = 0
        self.in_comprehension = False

    @property
    def meter(self) -> ast.expr:
        # Copy the node, so that each use can have its own line number.
        return changed(self._meter) if type(self._meter) is ast.Name else copy.deepcopy(self._meter)

    def hook(self, name: str, *arguments: ast.expr) -> ast.Call:
        self.weight += _HOOK_WEIGHTS.get(name, _HOOK_WEIGHT)
        return ast.Call(attribute(self.meter, name), list(arguments), [])

    def do(self, name: str, *arguments: ast.expr) -> ast.stmt:
        return ast.Expr(self.hook(name, *arguments))

    def visit(self, node: Any) -> Any:
        if isinstance(node, list) and node and isinstance(node[0], ast.stmt):
            return self.block(node)
        if not isinstance(node, ast.AST) or literal(node) is not None:
            return super().visit(node) if isinstance(node, list) else node
        self.weight += _WEIGHTS.get(type(node), 0)
        new = super().visit(node)
        return [placed(each, node) for each in new] if isinstance(new, list) else placed(new, node)

    def other(self, node: Any) -> Any:
        return getattr(self, f"on_{type(node).__name__.lower()}", self.children)(node)

    # ---- statements ----------------------------------------------------------------------------

    def statements(self, body: list[ast.stmt]) -> list[ast.stmt]:
        found = [self.visit(each) for each in body]
        return [part for each in found for part in (each if isinstance(each, list) else [each])]

    def block(self, body: list[ast.stmt], least: int = 0) -> list[ast.stmt]:
        """Instrument a block to charge its cost on entry; a cheap one is charged to its parent."""
        outer, self.weight = self.weight, least
        new = self.statements(body)
        weight, self.weight = self.weight, outer
        if not least and weight < 2 * _STEP:
            self.weight += weight
            return new
        steps = ast.Constant(-(-weight // _STEP))
        pay = ast.AugAssign(ast.Attribute(self.meter, "left", ast.Store()), ast.Sub(), steps)
        is_over = ast.Compare(attribute(self.meter, "left"), [ast.Lt()], [ast.Constant(0)])
        check = ast.If(is_over, [ast.Expr(ast.Call(attribute(self.meter, "fail"), [], []))], [])
        return [placed(pay, body[0]), placed(check, body[0]), *new]

    def weighed(self, node: Any) -> tuple[Any, int]:
        """Instrument a loop's condition or target; also return its cost per iteration."""
        outer, self.weight = self.weight, 0
        new = self.visit(node)
        weight, self.weight = self.weight, outer
        self.weight += weight * isinstance(node, ast.expr)
        return new, weight

    def on_while(self, node: ast.While) -> Any:
        test, weight = self.weighed(node.test)
        return self.children(node, test=test, body=self.block(node.body, 4 + weight))

    def on_for(self, node: ast.For | ast.AsyncFor) -> Any:
        items = self.visit(node.iter)
        if type(node) is ast.For:
            items = self.hook("ordered", items)
        target, weight = self.weighed(node.target)
        body = self.block(node.body, 4 + weight)
        return self.children(node, iter=items, target=target, body=body)

    on_asyncfor = on_for

    def on_excepthandler(self, node: ast.ExceptHandler) -> Any:
        resume = placed(self.do("enter_handler"), node)
        return self.children(node, body=[resume, *self.block(node.body, 10 * _STEP)])

    def on_try(self, node: ast.Try) -> Any:
        last = node.finalbody
        if last:
            last = [placed(self.do("enter_handler"), last[0]), *self.block(last)]
        return self.children(node, finalbody=last)

    on_trystar = on_try

    def on_with(self, node: ast.With) -> Any:
        name = "enter_with_yield" if has(node.body, ast.Yield, ast.YieldFrom) else "enter_with"
        items = [
            self.children(item, context_expr=self.hook(name, self.visit(item.context_expr)))
            for item in node.items
        ]
        guard = ast.Try(self.block(node.body), [], [], [self.do("enter_handler")])
        new = changed(
            node, items=[placed(item, node) for item in items], body=[placed(guard, node)]
        )
        return [new, self.do("charge", ast.Constant(0))]  # a manager may swallow OutOfSteps

    def on_asyncwith(self, node: ast.AsyncWith) -> Any:
        return [self.do("mark_opaque"), self.children(node)]

    def on_match(self, node: ast.Match) -> Any:
        parts = [part for case in node.cases for part in ast.walk(case.pattern)]
        self.weight += sum(_WEIGHTS.get(type(part), 0) for part in parts)
        subject = self.visit(node.subject)
        if any(isinstance(part, ast.MatchStar) or getattr(part, "rest", "") for part in parts):
            subject = self.hook("charge_result", subject)
        if any("__dict__" in getattr(part, "kwd_attrs", ()) for part in parts):
            subject = self.hook("mark_opaque", subject)
        return self.children(node, subject=subject)

    def on_assign(self, node: ast.Assign) -> Any:
        parts = getattr(node.targets[0], "elts", ())
        if len(node.targets) == 1 and any(isinstance(part, ast.Starred) for part in parts):
            return self.children(node, value=self.hook("charge_items", self.visit(node.value)))
        return self.children(node)

    def on_annassign(self, node: ast.AnnAssign) -> Any:
        return self.children(node) if node.value else node

    def on_typealias(self, node: Any) -> Any:
        return node

    def on_augassign(self, node: ast.AugAssign) -> Any:
        target: Any = node.target
        first, last = [], []
        for field in ("value", "slice"):
            if hasattr(target, field):  # evaluated once, and before the right side
                first.append(assignment(f"@{field}", self.visit(getattr(target, field))))
                last.append(deletion(f"@{field}"))
                target = changed(target, **{field: placed(variable(f"@{field}"), target)})
        old, operand = self.visit(changed(target, ctx=ast.Load())), self.visit(node.value)
        new = self.hook("in_place", ast.Constant(type(node.op).__name__), old, operand)
        return [*first, ast.Assign([self.visit(target)], new), *last]

    def function(self, node: Function, **given: Any) -> Any:
        if not isinstance(node, ast.Lambda):
            given["decorator_list"] = self.decorators(node.decorator_list)
        return super().function(node, **given)

    def decorators(self, found: list[ast.expr]) -> list[ast.expr]:
        return [placed(self.hook("callee", self.visit(each)), each) for each in found]

    def cls(self, node: ast.ClassDef) -> Any:
        inner = _MeteringCopier(node.name, self.done, self._meter, may_assign=False)
        inner.is_function = False
        new = self.children(node, body=inner.statements(node.body))
        self.weight += inner.weight
        return [self.do("mark_opaque"), new]  # metaclasses and decorators may do anything

    # ---- expressions ---------------------------------------------------------------------------

    def on_call(self, node: ast.Call) -> Any:
        function: ast.expr = self.hook("callee", self.visit(node.func))
        if getattr(node.func, "id", "") == "len":  # too common to go through the hook
            is_real = ast.Compare(node.func, [ast.Is()], [attribute(self.meter, "LEN")])
            function = ast.IfExp(is_real, node.func, function)
            self.weight -= 22
        new = self.children(node, func=placed(function, node.func))
        self.weight += len(node.args)
        if isinstance(node.func, ast.Attribute) and node.func.end_lineno != node.lineno:
            new.lineno, new.col_offset = node.func.end_lineno or 0, 0  # as Python reports it
        return new

    def on_keyword(self, node: ast.keyword) -> Any:
        value = self.visit(node.value)
        return changed(
            node, value=value if node.arg else placed(self.hook("charge_items", value), node)
        )

    def on_starred(self, node: ast.Starred) -> Any:
        value = self.visit(node.value)
        if isinstance(node.ctx, ast.Load):
            value = placed(self.hook("charge_items", value), node)
        return changed(node, value=value)

    def on_list(self, node: Any) -> Any:
        self.weight += len(node.elts) * (5 if isinstance(node, ast.Set) else 1)
        return self.children(node)

    on_tuple = on_set = on_list

    def on_dict(self, node: ast.Dict) -> Any:
        self.weight += 5 * len(node.keys)
        values = [
            self.visit(value)
            if key
            else placed(self.hook("charge_items", self.visit(value)), value)
            for key, value in zip(node.keys, node.values, strict=True)
        ]
        return self.children(node, values=values)

    def on_attribute(self, node: ast.Attribute) -> Any:
        it, name = self.visit(node.value), node.attr
        if not isinstance(node.ctx, ast.Load):
            if name.startswith("__") and not name.endswith("__") and self.owner.strip("_"):
                name = f"_{self.owner.lstrip('_')}{name}"
            hook = "before_setattr" if isinstance(node.ctx, ast.Store) else "before_delattr"
            it = self.hook(hook, it, ast.Constant(name))
        elif name == "__dict__":
            it = self.hook("mark_opaque", it)
        return changed(node, value=placed(it, node))

    def on_subscript(self, node: ast.Subscript) -> Any:
        it, key = self.visit(node.value), self.visit(node.slice)
        if isinstance(node.ctx, ast.Load):
            return self.hook("load", it, key)
        self.weight += _HOOK_WEIGHTS["before_setattr"] + _HOOK_WEIGHT
        return ast.Subscript(self.meter, ast.Tuple([it, key], ast.Load()), node.ctx)

    def on_binop(self, node: ast.BinOp) -> Any:
        new = self.children(node)
        if isinstance(node.op, _CHARGED_FIRST):
            self.weight += 6
            return self.hook("binary", ast.Constant(type(node.op).__name__), new.left, new.right)
        if not self.may_assign or not isinstance(node.op, (ast.Add, ast.Sub)):
            return self.hook("charge_result", new)
        # Skip the slower hook for results so small that they cost no steps in any Python version.
        result = ast.NamedExpr(ast.Name("@made", ast.Store()), new)
        size = ast.Call(attribute(result, "__sizeof__"), [], [])
        self.weight -= 8
        is_small = ast.Compare(size, [ast.Lt()], [ast.Constant(64)])
        return ast.IfExp(is_small, variable("@made"), self.hook("charge_result", variable("@made")))

    def on_unaryop(self, node: ast.UnaryOp) -> Any:
        new = self.children(node)
        is_free = isinstance(node.op, ast.Not) or isinstance(node.operand, ast.Constant)
        return new if is_free else self.hook("charge_result", new)

    def on_compare(self, node: ast.Compare) -> Any:
        new, test = self.children(node), node.ops[0]
        last = node.comparators[-1]
        if len(node.ops) > 1 or (isinstance(last, _DISPLAYS) and not has([last], ast.Starred)):
            return new
        if isinstance(test, (ast.In, ast.NotIn)):
            found = self.hook("contains", new.left, new.comparators[0])
            return found if isinstance(test, ast.In) else ast.UnaryOp(ast.Not(), found)
        if (
            isinstance(test, (ast.Is, ast.IsNot))
            or self.in_comprehension
            or literal(last) is not None
        ):
            return new
        return changed(
            new, comparators=[placed(self.hook("charge_comparison", new.comparators[0]), last)]
        )

    def on_formattedvalue(self, node: ast.FormattedValue) -> Any:
        value = placed(self.hook("charge_text", self.visit(node.value)), node)
        specification: Any = node.format_spec
        if specification and has([specification], ast.FormattedValue):
            padded = self.hook("charge_padding", self.visit(specification))
            specification = placed(ast.JoinedStr([ast.FormattedValue(padded, -1, None)]), node)
        elif specification:
            text = "".join(part.value for part in getattr(specification, "values", [specification]))
            self.weight += _STEP * (2 + costs.padding(text))
        return changed(node, value=value, format_spec=specification)

    def on_joinedstr(self, node: Any) -> Any:
        self.weight += sum(len(p.value) for p in node.values if not hasattr(p, "conversion")) >> 3
        return self.children(node)

    def on_yieldfrom(self, node: ast.YieldFrom) -> Any:
        return changed(
            node, value=placed(self.hook("charge_yield_from", self.visit(node.value)), node)
        )

    def on_listcomp(self, node: Any) -> Any:
        """Instrument a comprehension: each ``for`` clause is charged for its work per item."""
        outer, was_inside, could_assign = self.weight, self.in_comprehension, self.may_assign
        is_lazy = isinstance(node, ast.GeneratorExp)
        self.weight, self.in_comprehension = (
            (12 if isinstance(node, (ast.SetComp, ast.DictComp)) else 2),
            True,
        )
        new = self.children(node, generators=[])
        if isinstance(node, ast.DictComp) and node.value is None:  # {**each for ...}
            new.key = placed(self.hook("charge_items", new.key), node.key)
        for loop in reversed(node.generators):
            target, tests = self.visit(loop.target), self.visit(loop.ifs)
            steps = ast.Constant(-(-self.weight // _STEP))
            self.weight, self.may_assign = 0, False  # Python allows no := in the iterable
            items = self.visit(loop.iter)
            self.may_assign = could_assign
            if loop.is_async:
                tests.insert(0, placed(ast.UnaryOp(ast.Not(), self.hook("charge", steps)), node))
            else:
                items = placed(
                    self.hook("charge_lazily" if is_lazy else "charge_loop", items, steps),
                    loop.iter,
                )
            new.generators.insert(0, changed(loop, target=target, iter=items, ifs=tests))
        self.weight, self.in_comprehension = self.weight + outer, was_inside
        return self.hook("mark_new", new) if isinstance(node, (ast.ListComp, ast.DictComp)) else new

    on_setcomp = on_dictcomp = on_generatorexp = on_listcomp
