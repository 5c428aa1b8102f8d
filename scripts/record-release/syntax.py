"""Writes rustdoc's types, bounds and generics as Rust source, in the words of a program outside the workspace."""

import re
from collections.abc import Iterable
from dataclasses import dataclass, replace

from rustdoc import Json, Workspace, tagged

# rustdoc says where another crate's item is defined, which is often a private module. Most crates
# export their items from the root, and `std` from its top modules. These are the exceptions.
FOREIGN_CRATES = {
    "alloc": "std",
    "axum_core": "axum",
    "core": "std",
    "serde_core": "serde",
    "sqlx_core": "sqlx",
    "sqlx_mysql": "sqlx::mysql",
    "sqlx_postgres": "sqlx::postgres",
    "tower_layer": "tower",
    "tower_service": "tower",
}
FOREIGN_ITEMS = {
    "axum_core::body::Body": "axum::body::Body",
    "axum_core::response::Response": "axum::response::Response",
    "core::sync::atomic::AtomicI64": "std::sync::atomic::AtomicI64",
    "http::request::Parts": "http::request::Parts",
    "serde_core::de::DeserializeOwned": "serde::de::DeserializeOwned",
    "serde_json::raw::RawValue": "serde_json::value::RawValue",
    "sqlx_core::query::Query": "sqlx::query::Query",
    "tokio::runtime::task::join::JoinHandle": "tokio::task::JoinHandle",
    "tokio::sync::mpsc::bounded::Sender": "tokio::sync::mpsc::Sender",
    "tokio::time::instant::Instant": "tokio::time::Instant",
}
PRELUDE = {
    *("Box", "Option", "String", "Vec", "Clone", "Copy", "Default", "Eq", "Ord", "PartialEq", "PartialOrd"),
    *("AsRef", "From", "Into", "TryFrom", "Fn", "FnMut", "FnOnce", "Future", "Iterator", "Send", "Sync", "Unpin"),
}

# Stands for a type that is public, but that no path exports.
UNNAMED = "_"


def is_named(source: str) -> bool:
    """Returns whether a type can be written in a signature, because it has no `UNNAMED` part."""
    return not re.search(r"(?<![\w'])_(?!\w)", source)


def angled(parts: Iterable[str]) -> str:
    listed = ", ".join(parts)
    return f"<{listed}>" if listed else ""


def foreign_path(definition: str) -> str:
    if definition in FOREIGN_ITEMS:
        return FOREIGN_ITEMS[definition]
    crate, *modules, name = definition.split("::")
    crate = FOREIGN_CRATES.get(crate, crate)
    if crate == "std":
        return name if name in PRELUDE else f"std::{modules[0]}::{name}"
    return f"{crate}::{name}"


@dataclass(frozen=True)
class Generics:
    """The generic parameters of a function: each one's name with its declaration, and the `where` clauses."""

    lifetimes: tuple[tuple[str, str], ...] = ()
    types: tuple[tuple[str, str], ...] = ()
    clauses: tuple[str, ...] = ()

    def __add__(self, other: "Generics") -> "Generics":
        return Generics(
            tuple(dict(self.lifetimes + other.lifetimes).items()),
            tuple(dict(self.types + other.types).items()),
            tuple(dict.fromkeys(self.clauses + other.clauses)),
        )

    def declared(self) -> str:
        return angled(declaration for _, declaration in self.lifetimes + self.types)

    def arguments(self) -> str:
        return angled(name for name, _ in self.lifetimes + self.types)

    def where(self) -> str:
        return f" where {', '.join(self.clauses)}" if self.clauses else ""


@dataclass(frozen=True)
class Syntax:
    """Writes source, with `Self` and elided lifetimes replaced by what they stand for."""

    workspace: Workspace
    self_type: str = "Self"
    elided: str = "'_"

    def name(self, key: str) -> str:
        if key in self.workspace.paths:
            return self.workspace.paths[key][0]
        definition = key.partition(" ")[2]
        return UNNAMED if definition.partition("::")[0] in self.workspace.roots else foreign_path(definition)

    def path(self, path: Json, constraints: Iterable[str] = ()) -> str:
        name = self.name(path["key"])
        match tagged(path["args"] or "none"):
            case _ if name == UNNAMED:
                return name
            case "parenthesized", signature:
                return name + self.callable(signature["inputs"], signature["output"])
            case "angle_bracketed", given:
                arguments = [*map(self.argument, given["args"]), *map(self.constraint, given["constraints"])]
                return name + angled([*arguments, *constraints])
        return name + angled(constraints)

    def callable(self, inputs: list[Json], output: Json) -> str:
        # A lifetime that is elided here belongs to the callable.
        inner = replace(self, elided="'_")
        return f"({', '.join(map(inner.type, inputs))})" + (f" -> {inner.type(output)}" if output else "")

    def lifetime(self, name: str | None) -> str:
        return self.elided if name is None or name == "'_" else name

    def argument(self, argument: Json) -> str:
        match tagged(argument):
            case "lifetime", name:
                return self.lifetime(name)
            case "type", given:
                return self.type(given)
        raise NotImplementedError(argument)

    def constraint(self, constraint: Json) -> str:
        return f"{constraint['name']} = {self.type(constraint['binding']['equality']['type'])}"

    def type(self, given: Json) -> str:
        match tagged(given):
            case "generic", "Self":
                return self.self_type
            case "generic" | "primitive", name:
                return "!" if name == "never" else str(name)
            case "resolved_path", path:
                return self.path(path)
            case "tuple", parts:
                return f"({', '.join(map(self.type, parts))}{',' if len(parts) == 1 else ''})"
            case "slice", element:
                return f"[{self.type(element)}]"
            case "array", array:
                return f"[{self.type(array['type'])}; {array['len']}]"
            case "borrowed_ref", reference:
                lifetime, target = self.lifetime(reference["lifetime"]), self.type(reference["type"])
                if target.startswith(("dyn ", "impl ")) and " + " in target:
                    target = f"({target})"
                prefix = "&" if lifetime == "'_" else f"&{lifetime} "
                return prefix + ("mut " if reference["is_mutable"] else "") + target
            case "impl_trait", bounds:
                return f"impl {self.bounds(bounds)}"
            case "dyn_trait", dynamic:
                lifetimes = [self.lifetime(dynamic["lifetime"])] if dynamic["lifetime"] else []
                return "dyn " + " + ".join([*map(self.trait, dynamic["traits"]), *lifetimes])
            case "function_pointer", pointer:
                inputs = [given for _, given in pointer["sig"]["inputs"]]
                return f"{self.binder(pointer)}fn{self.callable(inputs, pointer['sig']['output'])}"
            case "qualified_path", {"trait": {"path": ""}, "self_type": {"generic": owner}} if owner != "Self":
                # rustdoc leaves out the trait's arguments if the source does not name the trait.
                return f"{owner}::{given['qualified_path']['name']}"
            case "qualified_path", path:
                return f"<{self.type(path['self_type'])} as {self.path(path['trait'])}>::{path['name']}"
        raise NotImplementedError(given)

    def binder(self, binding: Json) -> str:
        names = angled(parameter["name"] for parameter in binding["generic_params"])
        return f"for{names} " if names else ""

    def trait(self, bound: Json) -> str:
        return self.binder(bound) + ("?" if bound.get("modifier") == "maybe" else "") + self.path(bound["trait"])

    def bounds(self, bounds: list[Json]) -> str:
        return " + ".join(dict.fromkeys(map(self.bound, bounds)))

    def bound(self, bound: Json) -> str:
        match tagged(bound):
            case "trait_bound", trait:
                return self.trait(trait)
            case "outlives", name:
                return self.lifetime(name)
            case "use", captured:
                return f"use<{', '.join(self.lifetime(tagged(one)[1]) for one in captured)}>"
        raise NotImplementedError(bound)

    def generics(self, generics: Json) -> Generics:
        lifetimes, types = [], []
        for parameter in generics["params"]:
            name = parameter["name"]
            match tagged(parameter["kind"]):
                case "lifetime", lifetime:
                    lifetimes.append((name, f"{name}: {' + '.join(lifetime['outlives'])}".removesuffix(": ")))
                case "type", {"is_synthetic": True}:
                    pass  # An `impl Trait` argument, which is written in its place.
                case "type", given:
                    types.append((name, f"{name}: {self.bounds(given['bounds'])}".removesuffix(": ")))
                case _:
                    raise NotImplementedError(parameter)
        return Generics(tuple(lifetimes), tuple(types), tuple(map(self.clause, generics["where_predicates"])))

    def clause(self, clause: Json) -> str:
        match tagged(clause):
            case "bound_predicate", bounded:
                return f"{self.binder(bounded)}{self.type(bounded['type'])}: {self.bounds(bounded['bounds'])}"
            case "lifetime_predicate", bounded:
                return f"{bounded['lifetime']}: {' + '.join(bounded['outlives'])}"
        raise NotImplementedError(clause)
