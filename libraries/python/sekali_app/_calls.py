"""The calls of tasks: how `event.after` stores them, and how they are read, listed and dropped."""

import inspect
import json
import math
import time
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from decimal import Decimal
from typing import Any

from . import _store as store
from ._event import Event
from ._protocol import digest

Tasks = Mapping[str, Callable[..., object]]
_TO_DIGITS = str.maketrans("abcdef", "012345")
_ID_DIGITS = 23


@dataclass(frozen=True)
class Call:
    """A call that has not run yet."""

    id: str
    created_at: int
    task: str
    arguments: list[Any]
    number: int
    source: str
    event: str


def name_of(function: object) -> str:
    return getattr(function, "__name__", type(function).__name__)


class CallWriter:
    """Stores the calls of one transaction."""

    def __init__(self, tx: store.Transaction, tasks: Tasks, event: Event, base: str) -> None:
        self._tx, self._tasks, self._event, self._base = tx, tasks, event, base
        self._counts: Counter[tuple[str, str]] = Counter()

    @property
    def has_calls(self) -> bool:
        return bool(self._counts)

    def add(self, handler: str, task: object, arguments: Sequence[object]) -> None:
        name = name_of(task)
        if name not in self._tasks or self._tasks[name] != task:
            raise TypeError(f"event.after needs a function with @webhooks.task, and {name} is not one")
        try:
            inspect.signature(self._tasks[name], follow_wrapped=False).bind(self._event, *arguments)
            call = {"task": name, "arguments": list(arguments), "number": self._counts.total()}
            text = _write_json(call | {"source": self._event.source, "event": self._event.id})
        except TypeError as error:
            raise TypeError(f"the task {name} cannot get these arguments: {error}") from None
        suffix = digest(handler, name, str(self._counts[handler, name]))[:_ID_DIGITS].translate(_TO_DIGITS)
        store.add_call(self._tx, _prefix(self._base) + suffix, text)
        self._counts[handler, name] += 1


def _prefix(base: str) -> str:
    return f"{base[:40]}t"


def _write_json(value: object) -> str:
    """Writes a value so that `_read_number` restores it: the float 1.5 as `1.5`, and the `Decimal` as `1.5E0`."""
    if isinstance(value, list):
        return f"[{','.join(map(_write_json, value))}]"
    if isinstance(value, dict):
        if not all(isinstance(key, str) for key in value):
            raise TypeError("they are stored as JSON, in which every key is a text")
        return "{" + ",".join(f"{json.dumps(key)}:{_write_json(item)}" for key, item in value.items()) + "}"
    if isinstance(value, Decimal) and value.is_finite():
        text = str(value).upper()
        return text if "E" in text else f"{text}E0"
    if value is None or isinstance(value, str | int) or (isinstance(value, float) and math.isfinite(value)):
        return json.dumps(value)
    kind = value if isinstance(value, float | Decimal) else type(value).__name__
    raise TypeError(f"they are stored as JSON, which has no {kind}. Pass an id, a text, a number, a list or a dict")


def _read_number(text: str) -> Decimal | float:
    return Decimal(text) if "E" in text else float(text)


async def pending_calls(tx: store.Transaction, base: str) -> list[Call]:
    """Returns the calls of one event, in the order in which they were made."""
    ids = (_prefix(base) + "0" * _ID_DIGITS, _prefix(base) + "9" * _ID_DIGITS)
    return sorted(await _read(tx, ids), key=lambda call: (call.number, call.id))


async def _read(tx: store.Transaction, ids: tuple[str, str] | None = None) -> list[Call]:
    calls = []
    for key, created_at, text in await store.read_pending(tx, ids):
        stored = json.loads(text, parse_float=_read_number)
        names = ("task", "arguments", "number", "source", "event")
        calls.append(Call(key, int(created_at), **{name: stored[name] for name in names}))
    return calls


async def list_calls(tx: store.Transaction) -> str:
    """Returns a table of all pending calls. It leaves out their arguments, which may be personal data."""
    calls = sorted(await _read(tx), key=lambda call: (call.created_at, call.event, call.number))
    if not calls:
        return "no call is pending"
    rows = [["ID", "TASK", "SOURCE", "EVENT", "AGE"]]
    for call in calls:
        rows.append([*map(_printable, (call.id, call.task, call.source, call.event)), _age(call.created_at)])
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    return "\n".join("  ".join(map(str.ljust, row, widths)).rstrip() for row in rows)


async def drop_calls(tx: store.Transaction, id_or_task: str) -> str:
    """Marks calls as finished, so that a resend does not make them again."""
    chosen = [call.id for call in await _read(tx) if id_or_task in (call.id, call.task)]
    if not chosen:
        raise LookupError(f"no pending call has the id or task {id_or_task!r}")
    return f"calls dropped: {sum([await store.finish_call(tx, key) for key in sorted(chosen)])}"


def _printable(text: str) -> str:
    return "".join(letter if letter.isprintable() else ascii(letter)[1:-1] for letter in text)


def _age(created_at: int) -> str:
    seconds = max(0, int(time.time()) - created_at)
    for unit, length in (("d", 86400), ("h", 3600), ("min", 60)):
        if seconds >= length:
            return f"{seconds // length} {unit}"
    return f"{seconds} s"
