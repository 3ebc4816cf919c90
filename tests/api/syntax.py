"""Writes the types, bounds and generics of rustdoc's JSON as Rust."""

from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Any

Json = Any


class Unnameable(Exception):
    """A type or trait has no public path, so no program can write it."""


def variant(node: Json) -> tuple[str, Json]:
    """The name and the content of an enum in the JSON."""
    return (node, None) if isinstance(node, str) else next(iter(node.items()))


def angled(parts: list[str]) -> str:
    return f"<{', '.join(parts)}>" if parts else ""


@dataclass(frozen=True)
class Syntax:
    """What the names in a signature stand for."""

    # Gives the public path for an id of the JSON.
    path_of: Callable[[int], str]
    self_type: str = "Self"
    # The lifetime to write where the source leaves one out.
    elided: str = "'_"
    # The `where` clause that is being written.
    clause: tuple[Json, ...] = ()

    def lifetime(self, name: str | None) -> str:
        return self.elided if name in (None, "'_") else str(name)

    def type(self, node: Json) -> str:
        kind, inner = variant(node)
        match kind:
            case "resolved_path":
                return self.path(inner)
            case "generic":
                return self.self_type if inner == "Self" else inner
            case "primitive":
                return "!" if inner == "never" else inner
            case "tuple":
                return f"({', '.join(map(self.type, inner))}{',' if len(inner) == 1 else ''})"
            case "slice":
                return f"[{self.type(inner)}]"
            case "array":
                return f"[{self.type(inner['type'])}; {inner['len']}]"
            case "borrowed_ref":
                lifetime = f"{self.lifetime(inner['lifetime'])} ".removeprefix("'_ ")
                return f"&{lifetime}{'mut ' if inner['is_mutable'] else ''}{self.pointee(inner['type'])}"
            case "raw_pointer":
                return f"*{'mut' if inner['is_mutable'] else 'const'} {self.pointee(inner['type'])}"
            case "impl_trait":
                return f"impl {self.bounds(inner)}"
            case "dyn_trait":
                traits = [self.binder(poly) + self.path(poly["trait"]) for poly in inner["traits"]]
                lifetimes = [self.lifetime(inner["lifetime"])] if inner["lifetime"] else []
                return f"dyn {' + '.join(traits + lifetimes)}"
            case "function_pointer":
                inputs = [argument for _, argument in inner["sig"]["inputs"]]
                return f"{self.binder(inner)}fn{self.call(inputs, inner['sig']['output'])}"
            case "qualified_path":
                owner = self.type(inner["self_type"])
                if trait := self.qualifier(inner):
                    owner = f"<{owner} as {self.path(trait)}>"
                return f"{owner}::{inner['name']}{self.arguments(inner['args'])}"
        raise ValueError(f"unknown kind of type: {kind}")

    def qualifier(self, node: Json) -> Json:
        """The trait of an associated type. `T::Error` may be ambiguous once two `where` clauses are joined."""
        if not node["trait"] or node["trait"]["path"]:
            return node["trait"]
        predicates = (predicate.get("bound_predicate") for predicate in self.clause)
        bounds = (
            bound for found in predicates if found and found["type"] == node["self_type"] for bound in found["bounds"]
        )
        traits = (bound["trait_bound"]["trait"] for bound in bounds if "trait_bound" in bound)
        return next(
            (trait for trait in traits if trait["id"] == node["trait"]["id"] and not has_constraints(trait)), None
        )

    def pointee(self, node: Json) -> str:
        text = self.type(node)
        return f"({text})" if text.startswith(("dyn ", "impl ")) and " + " in text else text

    def call(self, inputs: list[Json], output: Json) -> str:
        """The signature of a closure or a function pointer, which elides lifetimes by itself."""
        inside = replace(self, elided="'_")
        result = f" -> {inside.pointee(output)}" if output else ""
        return f"({', '.join(map(inside.type, inputs))}){result}"

    def path(self, node: Json, more_arguments: tuple[str, ...] = ()) -> str:
        return self.path_of(node["id"]) + self.arguments(node["args"], more_arguments)

    def arguments(self, node: Json, more: tuple[str, ...] = ()) -> str:
        if node is None:
            return angled(list(more))
        kind, inner = variant(node)
        if kind == "parenthesized":
            return self.call(inner["inputs"], inner["output"])
        return angled([*map(self.argument, inner["args"]), *map(self.constraint, inner["constraints"]), *more])

    def argument(self, node: Json) -> str:
        kind, inner = variant(node)
        if kind == "const":
            return str(inner["value"] or inner["expr"])
        return self.lifetime(inner) if kind == "lifetime" else self.type(inner)

    def constraint(self, node: Json) -> str:
        kind, inner = variant(node["binding"])
        if kind == "equality":
            return f"{node['name']} = {self.type(inner['type'])}"
        return f"{node['name']}: {self.bounds(inner)}"

    def binder(self, node: Json) -> str:
        names = [parameter["name"] for parameter in node["generic_params"]]
        return f"for{angled(names)} " if names else ""

    def bounds(self, nodes: list[Json]) -> str:
        return " + ".join(map(self.bound, nodes))

    def bound(self, node: Json) -> str:
        kind, inner = variant(node)
        if kind == "outlives":
            return self.lifetime(inner)
        if kind == "use":
            return f"use<{', '.join(self.lifetime(variant(captured)[1]) for captured in inner)}>"
        return self.binder(inner) + ("?" if inner["modifier"] == "maybe" else "") + self.path(inner["trait"])

    def parameters(self, *generics: Json) -> list[str]:
        """The declarations of generic parameters, with their bounds."""
        declared = []
        for name, kind, inner in named_parameters(*generics):
            if kind == "const":
                declared.append(f"const {name}: {self.type(inner['type'])}")
            else:
                bounds = " + ".join(inner["outlives"]) if kind == "lifetime" else self.bounds(inner["bounds"])
                declared.append(f"{name}: {bounds}" if bounds else name)
        return declared

    def predicates(self, *generics: Json) -> list[str]:
        """The parts of a `where` clause."""
        parts = []
        for group in generics:
            inside = replace(self, clause=tuple(group["where_predicates"]))
            for kind, inner in map(variant, inside.clause):
                if kind == "lifetime_predicate":
                    parts.append(f"{inner['lifetime']}: {' + '.join(inner['outlives'])}")
                else:
                    parts.append(f"{self.binder(inner)}{inside.type(inner['type'])}: {inside.bounds(inner['bounds'])}")
        return parts


def has_constraints(path: Json) -> bool:
    return bool(path["args"] and variant(path["args"])[1].get("constraints"))


def named_parameters(*generics: Json) -> list[tuple[str, str, Json]]:
    """Name, kind and details of each generic parameter, except those that stand for `impl Trait`."""
    found = [(node["name"], *variant(node["kind"])) for group in generics for node in group["params"]]
    return [parameter for parameter in found if not parameter[2].get("is_synthetic")]
