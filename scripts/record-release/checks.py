"""Turns public items into lines of Rust that compile only as long as programs can use the items as before."""

import re
from collections.abc import Iterator
from dataclasses import dataclass, replace

from rustdoc import Item, Json, Workspace, tagged
from syntax import Generics, Syntax, angled, is_named

HELPERS = """\
trait Is<T> {}
impl<T> Is<T> for T {}
/// Accepts a reference to `T` and nothing that coerces to one.
fn same<T>(_: &impl Is<T>) -> T { any() }
const fn any<T>() -> T { unreachable!() }
"""

# Stands for a function's name until the lines are numbered.
NAME = "NAME"
# The lifetimes that a method elides: that of `&self`, and those in the header of its `impl`.
OF_SELF, OF_IMPL = "'this", "'owner"
# Programs cannot name these traits as bounds, or gain nothing from it.
SKIPPED_TRAITS = ("::Drop", "::Freeze", "::StructuralPartialEq", "::TrivialClone", "::UnsafeUnpin")
KEYWORDS = {"final", "for", "in", "match", "ref", "type", "use", "where"}


@dataclass(frozen=True)
class Check:
    """A line of the program. A guess has a `fallback`, which replaces it if the release does not compile it."""

    line: str
    fallback: tuple["Check", ...] | None = None


def function(generics: Generics, inputs: str, output: str, body: str, qualifier: str = "") -> str:
    rest = f"({inputs}){f' -> {output}' if output else ''}{generics.where()} {{ {body} }}"
    used = tuple((name, name) for name in (OF_SELF, OF_IMPL) if name in rest)
    return f"{qualifier}fn {NAME}{(generics + Generics(used)).declared()}{rest}"


def implements(generics: Generics, given: str, bounds: str) -> Check:
    return Check(function(generics, f"x: {given}", f"impl {bounds}", "x"))


def equal(generics: Generics, one: str, other: str) -> Check:
    return Check(function(generics, f"x: &{one}", "", f"same::<{other}>(x);"))


def all_checks(workspace: Workspace) -> Iterator[Check]:
    syntax = Syntax(workspace)
    yield from imports(workspace)
    for key, paths in sorted(workspace.paths.items(), key=lambda entry: entry[1]):
        if key in workspace.by_key:
            yield from item_checks(syntax, workspace.by_key[key], paths)
    impls = [item for item in workspace.items if item.kind == "impl" and not item.inner["blanket_impl"]]
    yield from sorted(methods(syntax, impls), key=lambda check: check.line.partition("{")[::-1])
    yield from sorted(implemented_traits(syntax, impls), key=lambda check: check.line.partition("(")[::-1])


def imports(workspace: Workspace) -> Iterator[Check]:
    modules: dict[str, list[str]] = {}
    for path in sorted({path for paths in workspace.paths.values() for path in paths}):
        module, _, name = path.rpartition("::")
        modules.setdefault(module, []).append(name)
    for module, names in modules.items():
        yield Check(f"const _: () = {{ use {module}::{{{', '.join(names)}}}; }};")


def item_checks(syntax: Syntax, item: Item, paths: list[str]) -> Iterator[Check]:
    match item.kind:
        case "module":
            pass
        case "function":
            yield from (call(syntax, Generics(), path, item.inner) for path in paths)
        case "constant":
            yield from (constant(syntax, Generics(), path, item.inner) for path in paths)
        case "type_alias":
            generics = syntax.generics(item.inner["generics"])
            yield from (equal(generics, path + generics.arguments(), syntax.type(item.inner["type"])) for path in paths)
        case "struct" | "enum":
            yield from data_type(syntax, item, paths)
        case "trait":
            yield from trait(syntax, item, paths)
        case _:
            raise NotImplementedError(item.key)


def constant(syntax: Syntax, generics: Generics, path: str, inner: Json) -> Check:
    given = replace(syntax, elided="'static").type(inner["type"])
    return Check(function(generics, "", "", f"same::<{given}>(&const {{ {path} }});"))


def any_value(given: str) -> str:
    """Returns an argument of a type that cannot be named. The compiler infers no closure, only its parameters."""
    if closure := re.match(r"impl Fn\w*\((.*?)\)", given):
        return f"|{', '.join('_' for parameter in closure[1].split(',') if parameter)}| any()"
    return "any()"


def call(syntax: Syntax, outer: Generics, path: str, inner: Json) -> Check:
    """Calls a function from one with the same signature."""
    own = syntax.generics(inner["generics"])
    if not is_named(own.declared()):
        # Programs cannot repeat a bound that no path exports.
        # They can pass a type that has it, which may be `i64`.
        guess = f"let _ = {path}::{angled('i64' for _ in own.types)};"
        return Check(function(outer, "", "", guess), ())
    generics, inputs, arguments, of_output = outer + own, [], [], syntax
    for number, (name, given) in enumerate(inner["sig"]["inputs"]):
        if name == "self" and "borrowed_ref" in given:
            of_output = replace(syntax, elided=given["borrowed_ref"]["lifetime"] or OF_SELF)
        written = (of_output if name == "self" else syntax).type(given)
        if is_named(written):
            inputs.append(f"a{number}: {written}")
        arguments.append(f"a{number}" if is_named(written) else any_value(written))
    turbofish = "::" + angled(name for name, _ in own.types) if own.types else ""
    parameters, body = ", ".join(inputs), f"{path}{turbofish}({', '.join(arguments)})"
    output = of_output.type(inner["sig"]["output"]) if inner["sig"]["output"] else ""
    if inner["header"]["is_async"]:
        output = f"impl Future<Output = {output or '()'}>"
    qualifier = "const " if inner["header"]["is_const"] else ""

    if not is_named(output):
        binding = "_" if "impl " in output else f"_: {output}"
        return Check(function(generics, parameters, "", f"let {binding} = {body};", qualifier))
    plain = Check(function(generics, parameters, output, body, qualifier))
    if not output.startswith("impl ") or " + Send" in output:
        return plain

    # An opaque type is `Send` if the type behind it is. rustdoc does not say so, and it may depend
    # on the arguments.
    sent = function(generics, parameters, f"{output} + Send", body, qualifier)
    if_arguments_are = function(
        generics + Generics(clauses=tuple(f"{name}: Send + Sync" for name, _ in generics.types)),
        re.sub(r"(: |\()impl ", r"\1impl Send + Sync + ", parameters),
        f"{output} + Send",
        body,
        qualifier,
    )
    return Check(sent, (plain,) if if_arguments_are == sent else (plain, Check(if_arguments_are, ())))


def data_type(syntax: Syntax, item: Item, paths: list[str]) -> Iterator[Check]:
    """Takes a struct or an enum apart, and builds it again if programs can."""
    generics = syntax.generics(item.inner["generics"])
    first, *others = (path + generics.arguments() for path in paths)
    syntax = replace(syntax, self_type=first)
    yield from (equal(generics, first, other) for other in others)

    if item.kind == "enum":
        arms = [arm(syntax, variant, f"It::{variant.name}") for variant in item.children(item.inner["variants"])]
        arms += [] if item.is_exhaustive else ["_ => any()"]
        # A type alias would not let programs import the variants.
        yield from (Check(f"const _: () = {{ use {path}::*; }};") for path in paths)
    else:
        arms = [arm(syntax, item, "It")]
    # Each path of a unit or tuple struct is also a constructor.
    is_constructor = item.kind == "struct" and tagged(item.inner["kind"])[0] != "plain"
    if arms != ["It { .. } => any()"]:
        for path in paths if is_constructor else paths[:1]:
            body = f"use {path} as It; match x {{ {', '.join(arms)} }}"
            yield Check(function(generics, f"x: &{first}", first, body))


def arm(syntax: Syntax, item: Item, path: str) -> str:
    """Matches a struct or a variant, checks the type of each public field, and writes a literal if none is private."""
    match tagged(item.inner["kind"]):
        case "tuple", numbers:
            is_tuple, is_whole = True, None not in numbers
        case "plain" | "struct", {"fields": numbers, "has_stripped_fields": has_private}:
            is_tuple, is_whole = False, not has_private
        case _:
            return f"{path} => {path}" if item.is_exhaustive else f"{path} {{ .. }} => any()"

    fields = item.children(number for number in numbers if number is not None)
    # A field of that name would hide the helper.
    same = "self::same" if any(field.name == "same" for field in fields) else "same"

    names, patterns, bindings, values = [], [], [], []
    for field in fields:
        name = f"r#{field.name}" if field.name in KEYWORDS else field.name
        binding = f"f{name}" if is_tuple else name
        names.append(name)
        bindings.append(binding)
        patterns.append(f"{name}: {binding}" if is_tuple else name)
        values.append(f"{same}::<{syntax.type(field.inner)}>({binding})")
    if not (is_whole and item.is_exhaustive):
        checked = f"{{ {'; '.join(values)}; any() }}" if values else "any()"
        return f"{path} {{ {', '.join([*patterns, '..'])} }} => {checked}"
    if is_tuple:
        return f"{path}({', '.join(bindings)}) => {path}({', '.join(values)})"
    literal = ", ".join(f"{name}: {value}" for name, value in zip(names, values, strict=True))
    return f"{path} {{ {', '.join(patterns)} }} => {path} {{ {literal} }}"


def trait(syntax: Syntax, item: Item, paths: list[str]) -> Iterator[Check]:
    """Uses a trait through a type parameter, and implements it."""
    path, *others = paths
    members = item.children(item.inner["items"])

    def bounded(by: str) -> Generics:
        return Generics(types=(("It", f"It: {by}"),))

    for other in others:
        yield implements(bounded(path), "It", other)
        yield implements(bounded(other), "It", path)
    if item.inner["bounds"]:
        yield implements(bounded(path), "It", syntax.bounds(item.inner["bounds"]))
    if item.inner["is_dyn_compatible"]:
        yield Check(function(Generics(), f"_: &dyn {path}", "", ""))
    for member in members:
        yield from member_checks(replace(syntax, self_type="It"), bounded(path), f"<It as {path}>", member)
    required = [member for member in members if not any(map(member.inner.get, ("has_body", "value")))]
    yield implementation(syntax, item, path, required)
    if len(required) < len(members):
        yield implementation(syntax, item, path, members)


def member_checks(syntax: Syntax, generics: Generics, owner: str, member: Item) -> Iterator[Check]:
    path = f"{owner}::{member.name}"
    match member.kind:
        case "function":
            yield call(syntax, generics, path, member.inner)
        case "assoc_const":
            yield constant(syntax, generics, path, member.inner)
        case "assoc_type" if member.inner["bounds"]:
            yield implements(generics, path, syntax.bounds(member.inner["bounds"]))


def implementation(syntax: Syntax, item: Item, path: str, members: list[Item]) -> Check:
    """Implements a trait for a type that has only what the trait demands, and leaves its associated types open."""
    demanded = syntax.bounds(item.inner["bounds"]).split(" + ")
    lacking = {"Send": "std::sync::MutexGuard<'static, ()>", "Sync": "std::cell::Cell<()>"}
    fields = [marker for name, marker in lacking.items() if name not in demanded]
    generics, written = Generics(), []
    for member in members:
        name, inner = member.name, member.inner
        match member.kind:
            case "assoc_type":
                bounds = syntax.bounds([*inner["bounds"], {"outlives": "'static"}])
                generics += Generics(types=((name, f"{name}: {bounds}"),))
                fields.append(f"fn() -> {name}")
                written.append(f"type {name} = {name};")
            case "assoc_const":
                written.append(f"const {name}: {syntax.type(inner['type'])} = any();")
            case "function":
                written.append(method(syntax, name, inner))
    derive = "#[derive(Debug)] " if "std::fmt::Debug" in demanded else ""
    own, body = f"Own{generics.arguments()}", " ".join(filter(is_named, written))
    declaration = f"{derive}struct {own}({', '.join(fields)});"
    return Check(f"const _: () = {{ {declaration} impl{generics.declared()} {path} for {own} {{ {body} }} }};")


def method(syntax: Syntax, name: str, inner: Json) -> str:
    generics, signature = syntax.generics(inner["generics"]), inner["sig"]
    inputs = ", ".join(
        f"{'self' if parameter == 'self' else f'a{number}'}: {syntax.type(given)}"
        for number, (parameter, given) in enumerate(signature["inputs"])
    )
    output = syntax.type(signature["output"]) if signature["output"] else "()"
    values = {"impl Future": "async { any() }", "impl Iterator": "std::iter::empty()"}
    body = values.get(output.partition("<")[0], "any()")
    return f"fn {name}{generics.declared()}({inputs}) -> {output}{generics.where()} {{ {body} }}"


def methods(syntax: Syntax, impls: list[Item]) -> Iterator[Check]:
    for impl in impls:
        owner = replace(syntax, elided=OF_IMPL).type(impl.inner["for"])
        if not impl.inner["trait"] and is_named(owner):
            within = replace(syntax, self_type=owner)
            for member in impl.children(impl.inner["items"]):
                yield from member_checks(within, within.generics(impl.inner["generics"]), f"<{owner}>", member)


def implemented_traits(syntax: Syntax, impls: list[Item]) -> Iterator[Check]:
    """Checks in one line all traits that a type implements under the same conditions."""
    groups: dict[tuple[str, Generics], list[tuple[str, Generics]]] = {}
    for impl in impls:
        inner = impl.inner
        if not inner["trait"] or inner["is_negative"] or inner["trait"]["key"].endswith(SKIPPED_TRAITS):
            continue
        owner = replace(syntax, elided=OF_IMPL).type(inner["for"])
        within = replace(syntax, self_type=owner, elided=OF_IMPL)
        types = [member for member in impl.children(inner["items"]) if member.kind == "assoc_type"]
        constraints = [f"{member.name} = {within.type(member.inner['type'])}" for member in types]
        bound = within.path(inner["trait"], filter(is_named, constraints))
        if is_named(owner) and is_named(bound):
            generics = within.generics(inner["generics"])
            if inner["is_synthetic"]:
                # rustdoc leaves the type's own bounds out of what it infers for an auto trait.
                declared = syntax.workspace.by_key[inner["for"]["resolved_path"]["key"]]
                generics += within.generics(declared.inner["generics"])
            groups.setdefault((owner, replace(generics, lifetimes=())), []).append((bound, generics))
    for (owner, _), members in groups.items():
        bounds, parts = zip(*sorted(members, key=lambda member: member[0]), strict=True)
        yield implements(sum(parts, Generics()), owner, " + ".join(bounds))
