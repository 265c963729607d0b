"""Checks the fields of pydantic's models against their annotations, after an edit of the code.

Saving does not check them, because pydantic itself lets a program assign anything.
"""

from collections import defaultdict
from collections.abc import Iterable
from typing import Any

from quorate.objects.values import models
from quorate.objects.values.format import SCALARS, Unfit
from quorate.objects.values.records import Catalog
from quorate.objects.values.tracker import Tracker


def check_models(catalog: Catalog, values: Iterable[Any], *, is_call: bool) -> None:
    """Raise ``Unfit`` if one of these values is a model with a field of another type."""
    states: dict[Any, list[dict[str, Any]]] = defaultdict(list)
    for it in values:
        if (record := catalog.by_class.get(type(it))) and record.model:
            states[record].append(vars(it))
    for record, alike in states.items():
        for name, spec in record.model.items():
            # A call may come from this very code, whose validator may return any type.
            if spec.is_any or (is_call and models.is_transformed(record.cls, name)):
                continue
            default = record.cls.model_fields[name].default  # as in ``note: str = None``
            column = [it[name] for it in alike if name in it and not _is_same(it[name], default)]
            try:
                Tracker(catalog, None).check(column, spec, f"{record.name}.{name}")
            except Unfit as error:
                advice = "allow it in the annotation" + ", or write an upgrade" * (not is_call)
                raise Unfit(f"has a model whose {error}; {advice}") from None


def _is_same(value: Any, default: Any) -> bool:
    return type(value) is type(default) and type(value) in SCALARS and value == default
