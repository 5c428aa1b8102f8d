"""Reads the rustdoc JSON of a workspace's libraries, and finds every path that reaches an item from outside."""

import json
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any

# Rust 1.95 writes this version. The format is unstable, and described by the crate `rustdoc-types`.
FORMAT_VERSION = 57

Json = Any


def tagged(value: Json) -> tuple[str, Json]:
    """Splits a serialized Rust enum into its variant and its content."""
    return (value, None) if isinstance(value, str) else next(iter(value.items()))


class Item:
    """An entry in the index of one crate."""

    def __init__(self, crate: Json, number: int | str) -> None:
        entry = crate["index"][str(number)]
        self.crate = crate
        self.name: str = entry["name"]
        self.is_public: bool = entry["visibility"] == "public"
        self.is_exhaustive = "non_exhaustive" not in entry["attrs"]
        self.kind, self.inner = tagged(entry["inner"])
        self.key = key(crate, number)

    def children(self, numbers: Iterable[int]) -> list["Item"]:
        return [Item(self.crate, number) for number in numbers]


def key(crate: Json, number: int | str) -> str:
    """Returns the kind of an item and where it is defined. Unlike its number, that is the same in all crates."""
    summary = crate["paths"].get(str(number))
    return f"{summary['kind']} {'::'.join(summary['path'])}" if summary else ""


def link(crate: Json, value: Json) -> None:
    """Adds the `key` of its target to every path and re-export."""
    if isinstance(value, list):
        for element in value:
            link(crate, element)
    elif isinstance(value, dict):
        if "id" in value and ("path" in value or "source" in value):
            value["key"] = key(crate, value["id"])
        link(crate, list(value.values()))


class Workspace:
    """The items of all libraries, and the paths by which the `promised` crates export them."""

    def __init__(self, files: Iterable[Path], promised: Iterable[str]) -> None:
        self.roots: dict[str, Item] = {}
        self.items: list[Item] = []
        for file in sorted(files):
            crate = json.loads(file.read_text())
            if crate["format_version"] != FORMAT_VERSION:
                raise ValueError(f"{file} has format {crate['format_version']}, not {FORMAT_VERSION}")
            link(crate, crate["index"])
            self.roots[file.stem] = Item(crate, crate["root"])
            self.items += [Item(crate, number) for number, entry in crate["index"].items() if entry["crate_id"] == 0]
        self.by_key = {item.key: item for item in self.items if item.key}

        # The shortest path of an item comes first.
        self.paths: dict[str, list[str]] = {}
        exports = {export for name in promised for export in self.exports(self.roots[name], name)}
        for path, target in sorted(exports, key=lambda export: (export[0].count("::"), export)):
            self.paths.setdefault(target, []).append(path)

    def exports(self, module: Item, prefix: str) -> Iterator[tuple[str, str]]:
        """Yields the path and the key of everything below a module."""
        for item in module.children(module.inner["items"]):
            if not item.is_public:
                continue
            if item.kind == "use" and item.inner["is_glob"]:
                # A private module has no key, but it is in the same crate.
                source = self.by_key.get(item.inner["key"]) or Item(item.crate, item.inner["id"])
                yield from self.exports(source, prefix)
                continue
            name, target = (item.inner["name"], item.inner["key"]) if item.kind == "use" else (item.name, item.key)
            yield f"{prefix}::{name}", target
            if target.startswith("module ") and target in self.by_key:
                yield from self.exports(self.by_key[target], f"{prefix}::{name}")
