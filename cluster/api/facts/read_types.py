"""Reads the types of a Kubernetes release from its Go modules and writes what the API server must know of each field.

Upstream generates its OpenAPI document and its protobuf definitions from these sources: struct tags hold the names in
JSON and the numbers in protobuf, and comments that begin with `+` (markers) say how lists are merged.
Stable versions are read, and the types that they refer to. README.md beside this script explains the columns.
"""
import argparse
import functools
import json
import pathlib
import re
import sys
from dataclasses import dataclass, field, replace

HERE = pathlib.Path(__file__).resolve().parent
COLUMNS = ("type field kind req listType listMapKeys structType patchStrategy patchMergeKey default enum emit pnum "
           "wire since").split()
# Where each module keeps types of the API. Kubernetes 1.38 moves some from apiextensions-apiserver to apiextensions-api.
PACKAGES = {
    "api": ["*/v[0-9]*"],
    "apiextensions-api": ["pkg/apis/apiextensions/v[0-9]*"],
    "apiextensions-apiserver": ["pkg/apis/apiextensions/v[0-9]*"],
    "apimachinery": ["pkg/apis/meta/v[0-9]*", "pkg/version"],
    "kube-aggregator": ["pkg/apis/apiregistration/v[0-9]*"],
}
# Packages that have moved, with the name that OpenAPI still gives them.
MOVED = {"io.k8s.apiextensions-api.": "io.k8s.apiextensions-apiserver."}
# Feature gates of fields whose markers are missing, or do not say what the API server drops.
GATES = {
    ("CSINode", "status"): "CSIVolumeHealth",
    ("Lifecycle", "stopSignal"): "ContainerStopSignals",
    ("ListMeta", "shardInfo"): "ShardedListAndWatch",
    ("ListOptions", "shardSelector"): "ShardedListAndWatch",
    ("TokenRequestSpec", "attestations"): "APIServerWebhookAuthenticationToken",
    # A claim loses its whole data source instead.
    ("TypedObjectReference", "namespace"): "",
}
# Types with a custom JSON encoding, which their Go fields do not show.
META = "io.k8s.apimachinery.pkg.apis.meta.v1."
SCHEMA = "io.k8s.apiextensions-apiserver.pkg.apis.apiextensions.v1.JSON"
SPECIAL = {
    "io.k8s.apimachinery.pkg.api.resource.Quantity": "quantity",
    "io.k8s.apimachinery.pkg.api.resource.QuantityValue": "quantity",
    "io.k8s.apimachinery.pkg.runtime.RawExtension": "raw",
    "io.k8s.apimachinery.pkg.util.intstr.IntOrString": "intorstring",
    META + "Duration": "duration",
    META + "FieldsV1": "fieldsv1",
    META + "MicroTime": "microtime",
    META + "Time": "time",
    SCHEMA: "json",
    SCHEMA + "SchemaPropsOrArray": "schemaorarray",
    SCHEMA + "SchemaPropsOrBool": "schemaorbool",
    SCHEMA + "SchemaPropsOrStringArray": "schemaorstrings",
}
# Basic types of Go: the kind, and the zero value as JSON.
BASIC = {
    "string": ("string", '""'),
    "bool": ("bool", "false"),
    "int": ("int32", "0"),
    "int32": ("int32", "0"),
    "int64": ("int64", "0"),
    "float64": ("double", "0"),
    "interface{}": ("raw", "-"),
}


class Unreadable(Exception):
    """A source cannot be read or parsed. The message says how to fix it."""


@dataclass(frozen=True)
class GoType:
    """A type as written in Go, and the package in which it was written."""

    package: Package
    text: str

    def inside(self, text):
        """Returns another type in the same package."""
        return replace(self, text=text)


@dataclass
class Member:
    """A field of a Go struct. Embedded structs have no name."""

    name: str
    type: GoType
    tags: dict[str, str]
    markers: dict[str, list[str]]


@dataclass
class Declaration:
    """A named type: a struct with members, or an alias of `type`."""

    markers: dict[str, list[str]]
    members: list[Member] | None = None
    is_empty: bool = False
    type: GoType | None = None


@dataclass
class Package:
    """The declarations of a directory of Go sources."""

    name: str  # As in OpenAPI, such as `io.k8s.api.core.v1`.
    imports: dict[str, str] = field(default_factory=dict)
    types: dict[str, Declaration] = field(default_factory=dict)
    constants: list[tuple[str, str, str]] = field(default_factory=list)  # Name, type or "", and text of each string constant.


# ---------------------------------------------------------------------------------------------------------- Go sources

def markers(comment):
    """Returns the markers in a comment: `+listMapKey=ip` becomes {"listMapKey": ["ip"]}."""
    found: dict[str, list[str]] = {}
    for name, value in re.findall(r"^\s*//\s*\+([\w.:-]+)=?(.*)$", comment, re.M):
        found.setdefault(name, []).append(value.strip())
    return found


def members(package, body):
    """Yields the members of a struct. Untagged members are not part of the API."""
    line = re.compile(r"(?P<comment>(?:^\t//.*\n)*)^\t(?:(?P<name>\w+)[ \t]+)?(?P<type>\S+)[ \t]*`(?P<tags>.*)`", re.M)
    for match in line.finditer(body):
        tags = dict(re.findall(r'(\w+):"([^"]*)"', match["tags"]))
        yield Member(match["name"], GoType(package, match["type"]), tags, markers(match["comment"]))


def parse(package, source):
    """Adds the declarations of a file to its package."""
    for block in re.findall(r"^import \((.*?)^\)", source, re.M | re.S) + re.findall(r"^import (.*)$", source, re.M):
        for alias, path in re.findall(r'(\w*) *"([^"]+)"', block):
            package.imports[alias or path.split("/")[-1]] = path
    comment = r"((?:^//[^\n]*\n)*)"
    for above, name, body in re.findall(comment + r"^type (\w+) struct ?\{(\}|.*?^\})", source, re.M | re.S):
        found = list(members(package, body))
        package.types[name] = Declaration(markers(above), members=found, is_empty=re.sub(r"//.*|\s", "", body) == "}")
    for above, name, text in re.findall(comment + r"^type (\w+) (?:= )?([\w.\[\]*]+)$", source, re.M):
        package.types[name] = Declaration(markers(above), type=GoType(package, text))
    package.constants += re.findall(r'^(?:const |\t)(\w+)[ \t]*(\w*)[ \t]*= "([^"]*)"', source, re.M)


class Release:
    """The Go modules of a release. Packages are parsed when they are first needed."""

    def __init__(self, folders):
        self.folders = folders  # Keyed by module name, without `k8s.io/`.
        self.package = functools.cache(self.read_package)
        self.structs = {}  # The declarations that have been resolved, by full name.

    def read_package(self, path):
        """Returns a package by its import path, or None if it is outside the modules."""
        _, _, inside = path.partition("k8s.io/")
        module, _, folder = inside.partition("/")
        if module not in self.folders or not self.folders[module].is_dir():
            return None
        name = "io.k8s." + inside.replace("/", ".")
        for new, old in MOVED.items():
            name = name.replace(new, old)
        package = Package(name)
        for file in sorted((self.folders[module] / folder).glob("*.go")):
            if not file.name.endswith("_test.go") and "generated" not in file.name:
                parse(package, file.read_text(encoding="utf-8"))
        return package

    def api_packages(self):
        """Yields the packages that define types of stable versions."""
        for module, root in self.folders.items():
            for folder in sorted(folder for pattern in PACKAGES[module] for folder in root.glob(pattern)):
                if not re.search(r"(alpha|beta)\d+$", folder.name):
                    yield self.package(f"k8s.io/{module}/{folder.relative_to(root).as_posix()}")

    def find(self, go_type):
        """Returns the package and the name of a named type. The package is None if it is outside the modules."""
        alias, _, name = go_type.text.rpartition(".")
        return (self.package(go_type.package.imports[alias]) if alias else go_type.package), name


# --------------------------------------------------------------------------------------------------- What a field means

def resolve(release, go_type):
    """Resolves aliases. Returns the underlying type, and for a struct also its full name and declaration."""
    while re.fullmatch(r"[\w.]+", go_type.text) and go_type.text not in BASIC:
        package, name = release.find(go_type)
        if package is None or name not in package.types:
            raise Unreadable(f"{go_type.package.name} uses {go_type.text}, which is not a type of the modules")
        declaration = package.types[name]
        if declaration.members is not None:
            release.structs[f"{package.name}.{name}"] = declaration
            return go_type, f"{package.name}.{name}", declaration
        go_type = declaration.type
    return go_type, None, None


def kind(release, go_type):
    """Returns the kind of a type in the table's notation, such as `list:string`."""
    end, struct, _ = resolve(release, go_type)
    if struct:
        return SPECIAL.get(struct, "object:" + struct)
    if end.text == "[]byte":
        return "bytes"
    if end.text in BASIC:
        return BASIC[end.text][0]
    match = re.fullmatch(r"(\*|\[\]|map\[[\w.]+\])(.*)", end.text)
    if not match:
        raise Unreadable(f"{end.package.name} uses {end.text}, which is not a pointer, a list or a map")
    container, element = match.groups()
    prefix = {"*": "", "[]": "list:"}.get(container, "map:")
    return prefix + kind(release, end.inside(element))


def default(release, member, omitted):
    """Returns the default in OpenAPI: the marker's, else the zero value that JSON always shows."""
    if "default" in member.markers:
        value = member.markers["default"][0]
        constant = re.fullmatch(r"ref\((\w+)\)", value)
        if not constant:
            return value
        return next(json.dumps(text) for name, _, text in member.type.package.constants if name == constant[1])
    end, struct, _ = resolve(release, member.type)
    if struct:
        return "-" if struct in SPECIAL else "{}"
    return BASIC[end.text][1] if end.text in BASIC and not omitted else "-"


def innermost(release, go_type):
    """Returns the package, the name and the markers of the named type inside pointers, lists and maps."""
    package, name = release.find(go_type.inside(re.sub(r"^(\*|\[\]|map\[[\w.]+\])+", "", go_type.text)))
    declaration = package.types.get(name) if package else None
    return package, name, declaration.markers if declaration else {}


def enum(release, go_type):
    """Returns the values of a type that is marked as an enumeration."""
    package, type_name, found = innermost(release, go_type)
    values = {text for _, of, text in package.constants if of == type_name} if "enum" in found else ()
    return "|".join(sorted(values)) or "-"


def is_wrapped(release, go_type):
    """Returns whether protobuf has a message for a named list, such as `type Verbs []string`."""
    return "protobuf.nullable" in innermost(release, go_type)[2]


def emit(release, member, options):
    """Returns when Go writes the field: a always, o unless empty, p unless nil, n always and null if nil."""
    if member.type.text.startswith("*"):
        return "p" if options & {"omitempty", "omitzero"} else "n"
    if "omitzero" in options:
        return "o"
    # Go ignores omitempty for structs.
    return "o" if "omitempty" in options and not resolve(release, member.type)[1] else "a"


def required(member, options):
    """Returns whether OpenAPI lists the field as required."""
    return "required" in member.markers or not ("optional" in member.markers or "omitempty" in options)


def fields(release, declaration, number=""):
    """Yields the name and the cells of each field as in JSON, where embedded structs are flat. `number` is the path of
    protobuf numbers to the struct."""
    for member in declaration.members:
        name, *options = member.tags.get("json", "").split(",")
        if name == "-":
            continue
        protobuf = member.tags.get("protobuf", "").split(",")
        path = number + protobuf[1] if len(protobuf) > 1 else ""
        if not name and (member.name is None or "inline" in options):
            _, struct, embedded = resolve(release, member.type.inside(member.type.text.lstrip("*")))
            if struct == META + "TypeMeta" and not path:
                # In protobuf, the envelope holds them.
                for name in ("apiVersion", "kind"):
                    yield name, {"kind": "string", "req": "0", "emit": "o", "wire": "@"}
            else:
                yield from fields(release, embedded, path and path + ".")
            continue
        options = set(options)
        yield name or member.name, {
            "kind": kind(release, member.type),
            "req": str(int(required(member, options))),
            "listType": member.markers.get("listType", ["-"])[0],
            "listMapKeys": ",".join(member.markers.get("listMapKey", ["-"])),
            "structType": struct_type(member.markers),
            "patchStrategy": member.tags.get("patchStrategy", "-"),
            "patchMergeKey": member.tags.get("patchMergeKey", "-"),
            "default": default(release, member, "omitempty" in options),
            "enum": enum(release, member.type),
            "emit": emit(release, member, options),
            "pnum": path or "-",
            "wire": "!wrap" if is_wrapped(release, member.type) else "-",
            "gates": ",".join(member.markers.get("featureGate", [])),
        }


def struct_type(found):
    """Returns how server-side apply merges a struct or map: atomic, granular, or `-` for the usual way."""
    return found.get("structType", found.get("mapType", ["-"]))[0]


def types(release):
    """Returns the cells of each type and field, by their names. The field of a type itself is empty."""
    table = {(full, ""): {"kind": kind_name} for full, kind_name in SPECIAL.items()}
    # Structs whose members have no tags are not part of the API.
    due = {f"{package.name}.{name}": declaration for package in release.api_packages()
           for name, declaration in package.types.items() if declaration.members or declaration.is_empty}
    while due:
        for full, declaration in due.items():
            if full not in SPECIAL:
                table[full, ""] = {"kind": "object", "structType": struct_type(declaration.markers)}
                table.update(((full, name), cells) for name, cells in fields(release, declaration))
        used = {cells["kind"].partition("object:")[2] for cells in table.values()}
        due = {full: release.structs[full] for full in used if full and (full, "") not in table}
    return table


def since(gates, before, release, gates_off):
    """Returns the release from which a field is accepted: `-` for all, and `off` if it is behind a gate that is off."""
    if gates_off & set(gates.split(",")):
        return "off"
    return release if before in (None, "off") else before


def rows(table, previous, release, gates_off):
    """Returns the rows of the table as lists of cells: for each type one for itself, then its fields by name."""
    for (full, name), cells in sorted(table.items()):
        before = previous.get((full, name or ".")) if previous else "-"
        gates = GATES.get((full.rpartition(".")[2], name), cells.get("gates", ""))
        cells = {**cells, "since": since(gates, before, release, gates_off)}
        yield [full, name or "."] + [cells.get(column, "-") for column in COLUMNS[2:]]


# -------------------------------------------------------------------------------------------------------------- Command

def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("modules", type=pathlib.Path, help="directory with the modules " + ", ".join(PACKAGES))
    parser.add_argument("release", help="release of the modules, such as 1.37")
    parser.add_argument("--gates-off", default="", metavar="A,B", help="feature gates that are off by default")
    parser.add_argument("--output", metavar="FILE", type=pathlib.Path, default=HERE / "types.tsv",
                        help="the table to replace (default: types.tsv beside this script)")
    options = parser.parse_args()
    old_rows = options.output.read_text(encoding="utf-8").splitlines()[1:] if options.output.exists() else []
    previous = {(cells[0], cells[1]): cells[-1] for cells in (row.split("\t") for row in old_rows)}
    try:
        table = types(Release({name: options.modules / name for name in PACKAGES}))
    except Unreadable as error:
        sys.exit(f"read_types.py: {error}")
    new_rows = rows(table, previous, options.release, set(options.gates_off.split(",")) - {""})
    options.output.write_text("".join("\t".join(row) + "\n" for row in [COLUMNS, *new_rows]), encoding="utf-8")


if __name__ == "__main__":
    main()
