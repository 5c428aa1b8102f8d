"""Runs and type-checks the README's example of a typed payload, and checks what `Event[T]` means to mypy."""

import dataclasses
import os
import re
import runpy
import subprocess
import sys
import types
import typing
from pathlib import Path

import sekali_app
from sekali_app import Event
from sekali_app.testing import deliver

LIBRARY = Path(sekali_app.__file__).parent.parent
EXAMPLE = re.search(r"## Types\n.*?```python\n(.*?)```", (LIBRARY / "README.md").read_text(), re.DOTALL)[1]

SHOP = """
from sekali_app.sqlalchemy import Handlers
from sqlalchemy import create_engine
from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column, sessionmaker

class Base(DeclarativeBase):
    pass

class Payment(Base):
    __tablename__ = "payments"
    invoice: Mapped[str] = mapped_column(primary_key=True)
    cents: Mapped[int]
    is_live: Mapped[bool]

engine = create_engine("sqlite://")
webhooks = Handlers(secret="fake-app-secret-for-tests", sessions=sessionmaker(engine))
"""

# `--strict` reports a `type: ignore` that is not needed, so each one asserts an error.
USES = """
from dataclasses import dataclass, replace
from datetime import datetime
from typing import Any, TypedDict

from sekali_app import Event
from shop import webhooks
from typing_extensions import assert_type

class Order(TypedDict):
    owner: str

def owner_of(event: Event[Order]) -> str:
    return event.payload["owner"]

def bare(event: Event, text: str) -> None:
    assert_type(event.payload, Any)
    assert_type(event.waited, float)
    owner_of(replace(event, attempt=2))

def typed_task(event: Event[Order]) -> None: ...

@webhooks.each("shop", "*", lock=owner_of, prepare=owner_of)
def typed(event: Event[Order]) -> None:
    assert_type(event.payload, Order)
    bare(event, "text")
    event.after(bare, "text")
    event.after(typed_task)
    event.after(bare, 7)  # type: ignore[arg-type]
    event.payload = {"owner": "ann"}  # type: ignore[misc]

@dataclass(frozen=True)
class OwnEvent(Event):
    extra: str

made = Event("shop", "", "one", "paid", None, None, None, None, datetime.now(), 1, "key", {}, {"a": 1}, b"")
assert_type(made.payload, Any)
"""


def test_the_example_runs(monkeypatch, tmp_path):
    (tmp_path / "example.py").write_text(EXAMPLE)
    shop = types.ModuleType("shop")
    monkeypatch.setitem(sys.modules, "shop", shop)
    exec(SHOP, vars(shop))
    runpy.run_path(str(tmp_path / "example.py"))
    shop.webhooks.migrate()
    shop.Base.metadata.create_all(shop.engine)

    invoice = {"id": "in_1", "object": "invoice", "amount_paid": 1900}
    deliver(shop.webhooks, "stripe", "invoice.paid", {"livemode": True, "data": {"object": invoice}})
    with shop.engine.connect() as connection:
        assert connection.exec_driver_sql("select * from payments").all() == [("in_1", 1900, 1)]


def test_mypy_accepts_the_example_and_finds_its_typos(tmp_path):
    typos = EXAMPLE.replace("invoice.amount_paid", "invoice.amount_payed").replace('["livemode"]', '["live"]')
    for name, text in {"shop": SHOP, "example": EXAMPLE, "uses": USES, "typos": typos}.items():
        (tmp_path / f"{name}.py").write_text(text)

    command = [sys.executable, "-m", "mypy", "--strict", "--python-version=3.10", f"--cache-dir={os.devnull}", "."]
    environment = os.environ | {"MYPYPATH": str(LIBRARY), "PYTHONPATH": ""}
    result = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True)
    errors = re.findall(r"^(\S+?):\d+: error: .*\[(.+)\]$", result.stdout, re.MULTILINE)
    expected = [("typos.py", "attr-defined"), ("typos.py", "typeddict-item")]
    assert sorted(errors) == expected, result.stdout + result.stderr


def test_an_event_is_still_a_dataclass_that_needs_no_waited():
    def handler(event: Event[dict[str, int]]):
        pass

    @dataclasses.dataclass(frozen=True)
    class OwnEvent(Event):
        extra: str

    values = ["shop", "", "one", "paid", None, None, None, None, None, 1, "key", {}, {"a": 1}, b""]
    assert typing.get_origin(typing.get_type_hints(handler)["event"]) is Event
    assert Event[dict](*values) == Event(*values)
    assert (Event(*values).waited, Event(*values).json, OwnEvent(*values, "more").extra) == (0, {"a": 1}, "more")
