"""Moves the project to a release of Kubernetes: rewrites the tables of facts and the version constant.

Afterwards, follow docs/contributing/kubernetes-releases.md. Nothing is changed if a table cannot be made, refers to a type
that it does not define, or has lost a kind. This needs PyYAML and a Go module proxy, but no Go.
"""

import argparse
import pathlib
import re
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator

import modules
import yaml

ROOT = pathlib.Path(__file__).resolve().parents[3]
TYPES = "cluster/api/facts/types.tsv"
RESOURCES = "cluster/api/facts/resources.tsv"
POLICY = "cluster/apiserver/rbac/facts/policy.tsv"
BEHAVIOURS = "workloads/conformance/facts/behaviours.tsv"
CONSTANT = "cluster/api/src/release.rs"
# Each file that names the release, with the text before its minor version.
VERSIONS = {
    CONSTANT: "pub const MINOR: u8 = ",
    "Cargo.toml": 'features = ["v1_',
    "cluster/seaworthy/tests/clients/kube-rs/Cargo.toml": 'features = ["v1_',
}
# Modules with types of the API. A release has those that its main module requires.
TYPE_MODULES = ["api", "apiextensions-api", "apiextensions-apiserver", "apimachinery", "kube-aggregator"]

Table = list[list[str]]


class Failure(Exception):
    """The release cannot be read. The message says why."""


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("release", help="release of Kubernetes, such as 1.37.2")
    parser.add_argument("--dry-run", action="store_true", help="report what would change")
    parser.add_argument("--lose", action="append", default=[], metavar="KIND", help="accept that upstream has removed this kind")
    parser.add_argument("--cache", type=pathlib.Path, default=ROOT / "target/kubernetes", help="directory for the sources")
    options = parser.parse_args()
    match = re.fullmatch(r"v?1\.((\d+)\.\d+(-[\w.]+)?)", options.release)
    if not match:
        parser.error(f"{options.release!r} is not a release of Kubernetes; write it as 1.37.2")
    minor = int(match[2])
    try:
        sources = download(match[1], options.cache)
        with tempfile.TemporaryDirectory() as directory:
            new = pathlib.Path(directory)
            generate(sources, minor, new)
            check(new, options.lose)
            print("\n".join(report(sources, minor, new)))
            if not options.dry_run:
                shutil.copytree(new, ROOT, dirs_exist_ok=True, copy_function=shutil.copyfile)
    except (Failure, modules.Unavailable) as error:
        sys.exit(f"error: {error}")


def download(version: str, cache: pathlib.Path) -> pathlib.Path:
    """Returns a directory with the main module, `kubernetes`, and the modules with types. `version` lacks the major one."""
    sources = cache / f"1.{version}"
    modules.download("k8s.io/kubernetes", f"v1.{version}", sources / "kubernetes")
    required = (sources / "kubernetes/go.mod").read_text()
    for name in TYPE_MODULES:
        if f"k8s.io/{name} " in required:
            modules.download(f"k8s.io/{name}", f"v0.{version}", sources / name)
    return sources


def generate(sources: pathlib.Path, minor: int, new: pathlib.Path) -> None:
    """Writes the files of a release below `new`, with the paths that they have in the repository."""
    for file in [TYPES, RESOURCES, POLICY, BEHAVIOURS, *VERSIONS]:
        (new / file).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(ROOT / file, new / file)
    gates_off = ",".join(name for name, is_on in gates(sources, minor).items() if not is_on)
    run("cluster/api/facts/read_types.py", sources, f"1.{minor}", "--gates-off", gates_off, "--output", new / TYPES)
    run("cluster/api/facts/read_resources.py", sources / "kubernetes/api/discovery", "--output", new / RESOURCES)
    run("cluster/apiserver/rbac/facts/read_policy.py", sources / "kubernetes", new / POLICY)
    (new / BEHAVIOURS).write_text("".join("\t".join(row) + "\n" for row in behaviours(sources)))
    for file, before in VERSIONS.items():
        text, count = re.subn(re.escape(before) + r"\d+", f"{before}{minor}", (new / file).read_text())
        if count != 1:
            raise Failure(f"{file} should have `{before}` once; update VERSIONS in this script")
        (new / file).write_text(text)


def run(script: str, *args: str | pathlib.Path) -> None:
    if subprocess.run([sys.executable, ROOT / script, *args]).returncode:
        raise Failure(f"{script} failed")


def read(file: pathlib.Path) -> Table:
    """Returns the rows of a table, without its heading."""
    return [line.split("\t") for line in file.read_text().splitlines()[1:]]


def gates(sources: pathlib.Path, minor: int) -> dict[str, bool]:
    """Returns whether each feature gate is on by default in a release, which may be older than the sources."""
    features = yaml.safe_load((sources / "kubernetes/test/compatibility_lifecycle/reference/versioned_feature_list.yaml").read_text())
    defaults = {}
    for feature in features:
        stages = [stage for stage in feature["versionedSpecs"] if int(stage["version"].split(".")[1]) <= minor]
        defaults[feature["name"]] = bool(stages and stages[-1]["default"])
    return defaults


def behaviours(sources: pathlib.Path) -> Table:
    """Returns the table of conformance tests. The column `needs` is ours, so new rows have `?` there."""
    needs = {untagged(row[4]): row[2] for row in read(ROOT / BEHAVIOURS)}
    rows = []
    for test in yaml.safe_load((sources / "kubernetes/test/conformance/testdata/conformance.yaml").read_text()):
        group, name = test["codename"].replace(" [Conformance]", "").removeprefix("[").split("] ", 1)
        release = re.findall(r"1\.\d+", str(test["release"]))[-1]
        rows.append([group, test["file"].removeprefix("test/e2e/"), needs.get(untagged(name), "?"), release, name])
    return [["group", "source", "needs", "release", "name"], *sorted(rows, key=lambda row: (row[0], row[1], row[4]))]


def untagged(name: str) -> str:
    """Returns the name of a test without tags such as `[Serial]`, which upstream moves around."""
    return re.sub(r" \[[^]]*\]", "", name)


def check(new: pathlib.Path, may_lose: list[str]) -> None:
    """Fails if a type is used but not defined, or if a kind is gone."""
    types = read(new / TYPES)
    resources = read(new / RESOURCES)
    used = {row[2].partition("object:")[2] for row in types} | {row[-1] for row in resources}
    undefined = used - {row[0] for row in types} - {"", "-"}
    if undefined:
        raise Failure(f"undefined types: {', '.join(sorted(undefined))}; if they have moved, update PACKAGES in read_types.py")
    lost = {row[2] for row in read(ROOT / RESOURCES)} - {row[2] for row in resources} - set(may_lose)
    if lost:
        raise Failure(f"lost kinds: {', '.join(sorted(lost))}; stored objects need a migration, and then --lose accepts this")


def report(sources: pathlib.Path, minor: int, new: pathlib.Path) -> Iterator[str]:
    """Yields the lines that say what needs a decision."""
    old_minor = int(re.findall(re.escape(VERSIONS[CONSTANT]) + r"(\d+)", (ROOT / CONSTANT).read_text())[0])
    were_on = gates(sources, old_minor)
    old_fields = {(row[0], row[1]): row[-1] for row in read(ROOT / TYPES)}
    new_fields = {(row[0], row[1]): row[-1] for row in read(new / TYPES)}
    accepted = {field for field, since in new_fields.items() if since != "off" and old_fields.get(field, "off") == "off"}
    sections = {
        "new kinds": {row[2] for row in read(new / RESOURCES)} - {row[2] for row in read(ROOT / RESOURCES)},
        "newly accepted fields": {short(field) for field in accepted if (field[0], ".") in old_fields},
        "removed fields": {short(field) for field in old_fields.keys() - new_fields.keys()},
        "gates that are now on": {name for name, is_on in gates(sources, minor).items() if is_on and not were_on[name]},
        "new conformance tests": {row[4] for row in read(new / BEHAVIOURS) if row[2] == "?"},
    }
    yield f"Kubernetes 1.{old_minor} to 1.{minor}, from the sources in {sources}"
    for title, names in sections.items():
        yield f"\n{len(names)} {title}"
        yield from (f"  {name}" for name in sorted(names))


def short(field: tuple[str, str]) -> str:
    """Returns a field as `PodSpec.hostUsers`, and a type as its name."""
    return f"{field[0].rpartition('.')[2]}.{field[1]}".rstrip(".")


if __name__ == "__main__":
    main()
