"""Reads the resources of a Kubernetes release from its discovery documents and writes them as one table.

Upstream keeps the documents of a release in `api/discovery` of its repository.
A running API server also serves them: `kubectl get --raw /apis/apps/v1` prints the contents of `apis__apps__v1.json`,
and `kubectl get --raw /api/v1` those of `api__v1.json`. Alpha and beta versions are skipped.
"""
import argparse
import json
import pathlib
import re
import sys

HERE = pathlib.Path(__file__).resolve().parent
COLUMNS = "group version kind plural singular shortNames categories namespaced verbs subresource type".split()
# The package that holds each group's types. Other packages are named after the first word of their group.
PACKAGES = {
    "": "io.k8s.api.core",
    "apiextensions.k8s.io": "io.k8s.apiextensions-apiserver.pkg.apis.apiextensions",
    "apiregistration.k8s.io": "io.k8s.kube-aggregator.pkg.apis.apiregistration",
}
# Subresources that carry a stream or text, not an object of their kind.
STREAMS = {"attach", "exec", "log", "portforward", "proxy"}


class Unreadable(Exception):
    """A document cannot be read or parsed. The message says how to fix it."""


def type_name(group, version, kind):
    """Returns the full name of a type, such as `io.k8s.api.core.v1.Pod`."""
    return f"{PACKAGES.get(group, 'io.k8s.api.' + group.split('.')[0])}.{version}.{kind}"


def row(group, version, resource):
    """Returns the cells of a resource or subresource of a group and version."""
    plural, _, subresource = resource["name"].partition("/")
    # A subresource such as Scale can belong to another group, which discovery then names.
    of = resource.get("group", group), resource.get("version", version), resource["kind"]
    cells = [
        group,
        version,
        resource["kind"],
        plural,
        resource["singularName"],
        ",".join(resource.get("shortNames", [])),
        ",".join(resource.get("categories", [])),
        str(int(resource["namespaced"])),
        ",".join(sorted(resource["verbs"])),
        subresource,
        "" if subresource in STREAMS else type_name(*of),
    ]
    return [cell or "-" for cell in cells]


def rows(folder):
    """Returns the rows of all resources, sorted by group, version, plural and subresource."""
    documents = [file for file in folder.glob("api*__*.json") if re.search(r"__v\d+$", file.stem)]
    if folder / "api__v1.json" not in documents:
        raise Unreadable(f"{folder} has no api__v1.json; --help says where the documents come from")
    table = []
    for file in documents:
        try:
            document = json.loads(file.read_text(encoding="utf-8"))
            group, _, version = document["groupVersion"].rpartition("/")
            table += [row(group, version, resource) for resource in document["resources"]]
        except (ValueError, KeyError) as error:
            raise Unreadable(f"{file} is not an APIResourceList ({error!r}); fetch it again") from None
    group, version, plural, subresource = map(COLUMNS.index, ("group", "version", "plural", "subresource"))
    return sorted(table, key=lambda cells: (cells[group], cells[version], cells[plural], cells[subresource]))


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("folder", type=pathlib.Path, help="directory of discovery documents, one per version")
    parser.add_argument("--output", metavar="FILE", type=pathlib.Path, default=HERE / "resources.tsv",
                        help="where to write the table (default: resources.tsv beside this script)")
    options = parser.parse_args()
    try:
        table = rows(options.folder)
    except Unreadable as error:
        sys.exit(f"read_resources.py: {error}")
    options.output.write_text("".join("\t".join(cells) + "\n" for cells in [COLUMNS, *table]), encoding="utf-8")


if __name__ == "__main__":
    main()
