"""Turns rustdoc's JSON of the crates into lines of Rust that compile only while each public item keeps its form."""

from collections import defaultdict, deque
from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace

from syntax import Json, Syntax, Unnameable, angled, named_parameters, variant

# The path at which an item is defined. It may lead through private modules.
Definition = tuple[str, ...]

# Auto traits that are recorded. The others are unstable, or change with almost every private field.
AUTO_TRAITS = ("Send", "Sync")
# Derives implement it, but stable Rust cannot name it.
UNSTABLE_TRAITS = ("StructuralPartialEq",)
TYPES = ("struct", "enum", "union", "trait", "type_alias")
KEYWORDS = ("type", "match", "ref", "move", "loop", "in", "gen", "final", "override", "async", "use", "mod")
# Ends the result of an async function. JSON does not say whether a future is `Send`, so record.py asks the compiler.
SEND = " + Send /* future */"


def identifier(name: str) -> str:
    return f"r#{name}" if name in KEYWORDS else name


def function(parameters: list[str], inputs: list[str], rest: str, predicates: list[str], body: str) -> str:
    """A function with the name `@`, which `numbered` replaces."""
    lifetimes_first = sorted(parameters, key=lambda parameter: not parameter.startswith("'"))
    clause = f" where {', '.join(predicates)}" if predicates else ""
    return f"fn @{angled(lifetimes_first)}({', '.join(inputs)}){rest}{clause} {{ {body} }}"


def numbered(lines: list[str]) -> list[str]:
    return [line.replace("@", f"n{number}") for number, line in enumerate(lines, 1)]


@dataclass(frozen=True)
class Export:
    """A public path. `item` is None if the path leads into a dependency."""

    path: str
    crate: Json
    item: Json


def definition(crate: Json, item_id: int) -> Definition:
    summary = crate["paths"].get(str(item_id))
    if summary is None:
        raise Unnameable(item_id)
    return tuple(summary["path"])


def exports(crates: dict[str, Json]) -> list[Export]:
    """Every public path of the crates, the shortest first."""
    defined = {
        (tuple(summary["path"]), summary["kind"]): (crate, crate["index"][item_id])
        for crate in crates.values()
        for item_id, summary in crate["paths"].items()
        if summary["crate_id"] == 0 and item_id in crate["index"]
    }

    def target(crate: Json, item_id: int | None) -> tuple[Json, Json]:
        if str(item_id) in crate["index"]:
            return crate, crate["index"][str(item_id)]
        summary = crate["paths"].get(str(item_id), {"path": (), "kind": None})
        return defined.get((tuple(summary["path"]), summary["kind"]), (crate, None))

    def members(crate: Json, module: Json) -> Iterator[tuple[str, Json, Json]]:
        for item in (crate["index"][str(item_id)] for item_id in module["inner"]["module"]["items"]):
            kind, inner = variant(item["inner"])
            if kind != "use":
                yield item["name"], crate, item
            elif inner["is_glob"]:
                yield from members(*target(crate, inner["id"]))
            else:
                yield inner["name"], *target(crate, inner["id"])

    found = []
    modules = deque(Export(name, crate, crate["index"][str(crate["root"])]) for name, crate in crates.items())
    while modules:
        module = modules.popleft()
        for name, crate, item in sorted(members(module.crate, module.item), key=lambda member: member[0]):
            found.append(Export(f"{module.path}::{identifier(name)}", crate, item))
            if item and "module" in item["inner"]:
                modules.append(found[-1])
    return found


class Program:
    """Writes the lines for a set of crates. `foreign_path` names the items of their dependencies."""

    def __init__(self, crates: dict[str, Json], foreign_path: Callable[[Definition], str]) -> None:
        self.crates = crates
        self.foreign_path = foreign_path
        self.exports = exports(crates)
        self.type_paths: dict[Definition, str] = {}
        for export in self.exports:
            if export.item and variant(export.item["inner"])[0] in TYPES:
                self.type_paths.setdefault(definition(export.crate, export.item["id"]), export.path)
        # What is checked by its name only, because its type has no public path.
        self.untyped: list[str] = []

    def syntax(self, crate: Json) -> Syntax:
        def path_of(item_id: int) -> str:
            defined = definition(crate, item_id)
            if defined[0] not in self.crates:
                return self.foreign_path(defined)
            if defined not in self.type_paths:
                raise Unnameable("::".join(defined))
            return self.type_paths[defined]

        return Syntax(path_of)

    def lines(self) -> list[str]:
        lines = []
        seen = set()
        for export in self.exports:
            lines.append((export.path, f"use {export.path} as _;"))
            if export.item and id(export.item) not in seen:
                seen.add(id(export.item))
                lines += [(export.path, line) for line in self.item(export)]
        ordered = [line for _, line in sorted(lines, key=lambda pair: pair[0])]
        return ordered + [line for crate in self.crates.values() for line in sorted(self.implementations(crate))]

    def item(self, export: Export) -> Iterator[str]:
        kind, inner = variant(export.item["inner"])
        syntax = self.syntax(export.crate)
        if kind in TYPES:
            names = [name for name, _, _ in named_parameters(inner["generics"])]
            syntax = replace(syntax, self_type=export.path + angled(names))
        match kind:
            case "function":
                yield self.call(syntax, export.path, inner, [])
            case "constant" | "static":
                yield function([], [], "", [], self.has_type(syntax, f"&{export.path}", inner["type"]))
            case "type_alias":
                yield self.on_value(syntax, inner, self.has_type(syntax, "value", inner["type"]))
            case "struct":
                pattern, checks = self.fields(syntax, export.crate, export.item, export.path)
                yield self.on_value(syntax, inner, f"let {pattern} = value; {checks}")
            case "enum":
                yield self.on_value(syntax, inner, self.match(syntax, export))
            case "trait":
                yield from self.trait(syntax, export)
        if kind in ("struct", "enum"):
            yield from self.methods(export)

    def has_type(self, syntax: Syntax, reference: str, node: Json) -> str:
        try:
            return f"is!({reference}, {syntax.type(node)});"
        except Unnameable as error:
            self.untyped.append(f"{syntax.self_type} {reference}: {error}")
            return f"let _ = {reference};"

    @staticmethod
    def on_value(syntax: Syntax, inner: Json, body: str) -> str:
        generics = inner["generics"]
        inputs = [f"value: &{syntax.self_type}"]
        return function(syntax.parameters(generics), inputs, "", syntax.predicates(generics), body.strip())

    def fields(self, syntax: Syntax, crate: Json, item: Json, path: str) -> tuple[str, str]:
        """A pattern for a struct or a variant, and the checks of its fields' types.

        The pattern has no `..` if a program could list all fields, so that a further field is an error.
        """
        shape, content = variant(variant(item["inner"])[1]["kind"])
        is_open = "non_exhaustive" in item["attrs"]
        if content is None:
            return (f"{path} {{ .. }}" if is_open else path), ""
        ids = content if shape == "tuple" else content["fields"]
        is_open = is_open or (None in ids if shape == "tuple" else content["has_stripped_fields"])
        fields = [crate["index"][str(field_id)] for field_id in ids if field_id is not None]
        names = [f"f{field['name']}" if shape == "tuple" else identifier(field["name"]) for field in fields]
        types = [field["inner"]["struct_field"] for field in fields]
        checks = " ".join(self.has_type(syntax, name, node) for name, node in zip(names, types, strict=True))
        if shape == "tuple" and not is_open:
            return f"{path}({', '.join(names)})", checks
        bindings = [f"{name[1:]}: {name}" for name in names] if shape == "tuple" else names
        return f"{path} {{ {', '.join(bindings + ['..'] * is_open)} }}", checks

    def match(self, syntax: Syntax, export: Export) -> str:
        inner = export.item["inner"]["enum"]
        arms = []
        for item in (export.crate["index"][str(item_id)] for item_id in inner["variants"]):
            pattern, checks = self.fields(syntax, export.crate, item, f"Enum::{item['name']}")
            arms.append(f"{pattern} => {{ {checks} }}" if checks else f"{pattern} => {{}}")
        if inner["has_stripped_variants"] or "non_exhaustive" in export.item["attrs"]:
            arms.append("_ => {}")
        return f"use {export.path} as Enum; match {'value' if arms else '*value'} {{ {' '.join(arms)} }}"

    def methods(self, export: Export) -> Iterator[str]:
        index = export.crate["index"]
        for block in (index[str(item_id)]["inner"]["impl"] for item_id in variant(export.item["inner"])[1]["impls"]):
            if block["trait"]:
                continue
            syntax = self.syntax(export.crate)
            syntax = replace(syntax, self_type=syntax.type(block["for"]))
            for item in (index[str(item_id)] for item_id in block["items"]):
                kind, inner = variant(item["inner"])
                path = f"<{syntax.self_type}>::{identifier(item['name'])}"
                if kind == "function":
                    yield self.call(syntax, path, inner, [block["generics"]])
                else:
                    check = self.has_type(syntax, f"&{path}", inner["type"])
                    yield function(syntax.parameters(block["generics"]), [], "", [], check)

    def call(self, syntax: Syntax, path: str, inner: Json, outer: list[Json], more: tuple[str, ...] = ()) -> str:
        """A function with the signature of the one at `path`, which calls it."""
        try:
            return typed_call(syntax, path, inner, outer, more)
        except Unnameable as error:
            self.untyped.append(f"{path}: {error}")
            return function([*syntax.parameters(*outer), *more], [], "", syntax.predicates(*outer), f"let _ = {path};")

    def trait(self, syntax: Syntax, export: Export) -> Iterator[str]:
        """Calls each method, and implements the trait with the items that it required."""
        inner = export.item["inner"]["trait"]
        name = syntax.self_type
        generics = inner["generics"]
        inside = replace(syntax, self_type="Self")
        parameters = ["This", *syntax.parameters(generics)]
        held = ["This", *(name for name, _, _ in named_parameters(generics))]
        required = []
        has_types = False
        for item in (export.crate["index"][str(item_id)] for item_id in inner["items"]):
            kind, member = variant(item["inner"])
            if kind == "function":
                path = f"<This as {name}>::{item['name']}"
                yield self.call(replace(syntax, self_type="This"), path, member, [generics], (f"This: {name}",))
                if not member["has_body"]:
                    required.append(declaration(inside, item["name"], member))
            elif kind == "assoc_type":
                has_types = True
                parameters.append(f"{item['name']}: {inside.bounds(member['bounds'])}")
                held.append(item["name"])
                required.append(f"type {item['name']} = {item['name']};")
            else:
                required.append(f"const {item['name']}: {inside.type(member['type'])} = loop {{}};")
        predicates = ", ".join([f"Self: {inside.bounds(inner['bounds'])}", *inside.predicates(generics)])
        yield (
            f"struct @<T>(T); impl{angled(parameters)} {name} for @<({', '.join(held)},)> "
            f"where {predicates} {{ {' '.join(required)} }}"
        )
        if inner["is_dyn_compatible"] and not has_types:
            yield function(syntax.parameters(generics), [f"_: &dyn {name}"], "", [], "")

    def implementations(self, crate: Json) -> Iterator[str]:
        """Returns each type as the traits that it implements."""
        syntax = replace(self.syntax(crate), elided="'any")
        traits = defaultdict(set)
        for item in crate["index"].values():
            block = item["inner"].get("impl")
            if not block or not block["trait"] or block["blanket_impl"] or block["is_negative"]:
                continue
            try:
                name = definition(crate, block["trait"]["id"])[-1]
                if name in UNSTABLE_TRAITS or (block["is_synthetic"] and name not in AUTO_TRAITS):
                    continue
                inside = replace(syntax, self_type=syntax.type(block["for"]))
                members = (crate["index"][str(item_id)] for item_id in block["items"])
                types = tuple(
                    f"{member['name']} = {inside.type(member['inner']['assoc_type']['type'])}"
                    for member in members
                    if "assoc_type" in member["inner"]
                )
                declared = [block["generics"]]
                if block["is_synthetic"]:
                    # Rustdoc leaves out the bounds that the type itself has.
                    owner = crate["index"][str(block["for"]["resolved_path"]["id"])]
                    declared.insert(0, variant(owner["inner"])[1]["generics"])
                key = (inside.self_type, tuple(inside.parameters(declared[0])), tuple(inside.predicates(*declared)))
                traits[key].add(inside.path(block["trait"], types))
            except Unnameable:
                # No program can ask for a trait, or of a type, that it cannot name.
                continue
        for (self_type, parameters, predicates), names in traits.items():
            bounds = " + ".join(sorted(names))
            elided = ["'any"] * ("'any" in self_type + bounds)
            result = f" -> Box<impl {bounds} + ?Sized>"
            yield function([*elided, *parameters], [f"value: Box<{self_type}>"], result, list(predicates), "value")


def typed_call(syntax: Syntax, path: str, inner: Json, outer: list[Json], more: tuple[str, ...]) -> str:
    parameters = [*syntax.parameters(*outer, inner["generics"]), *more]
    inputs = inner["sig"]["inputs"]
    types = [syntax.type(node) for _, node in inputs]
    returning = syntax
    # In a method, the result borrows from `self` unless it says otherwise. A free function must name that lifetime.
    if inputs and inputs[0][0] == "self" and types[0].startswith("&") and not types[0].startswith("&'"):
        returning = replace(syntax, elided="'this")
        parameters.insert(0, "'this")
        types[0] = f"&'this {types[0][1:]}"
    output = returning.type(inner["sig"]["output"]) if inner["sig"]["output"] else "()"
    explicit = [name for name, kind, _ in named_parameters(inner["generics"]) if kind != "lifetime"]
    call = f"{path}{'::' * bool(explicit)}{angled(explicit)}({', '.join(f'a{n}' for n in range(len(types)))})"
    if inner["header"]["is_async"]:
        output = f"impl Future<Output = {output}>{SEND}"
    elif output != "!":
        output = f"({output},)"
        call = f"exactly!({call})"
    arguments = [f"a{number}: {text}" for number, text in enumerate(types)]
    text = function(parameters, arguments, f" -> {output}", syntax.predicates(*outer, inner["generics"]), call)
    return f"const {text}" if inner["header"]["is_const"] else text


def declaration(syntax: Syntax, name: str, inner: Json) -> str:
    """A trait's method, as an implementation repeats it."""
    signature = inner["sig"]
    inputs = [f"{'self' if argument == 'self' else '_'}: {syntax.type(node)}" for argument, node in signature["inputs"]]
    result = f" -> {syntax.type(signature['output'])}" if signature["output"] else ""
    body = "async { loop {} }" if result.startswith(" -> impl Future") else "loop {}"
    text = function(syntax.parameters(inner["generics"]), inputs, result, syntax.predicates(inner["generics"]), body)
    return ("async " if inner["header"]["is_async"] else "") + text.replace("@", name)
