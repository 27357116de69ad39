"""Writes policy.tsv: the default roles and bindings of Kubernetes.

    python3 read_policy.py KUBERNETES OUTPUT

KUBERNETES is a checkout of the release, of which plugin/pkg/auth/authorizer/rbac/bootstrappolicy/testdata is enough.
"""

import pathlib
import sys

import yaml

FILES = [
    "cluster-roles",
    "cluster-role-bindings",
    "controller-roles",
    "controller-role-bindings",
    "namespace-roles",
    "namespace-role-bindings",
]
FOLDER = "plugin/pkg/auth/authorizer/rbac/bootstrappolicy/testdata"
AGGREGATE = "rbac.authorization.k8s.io/aggregate-to-"
RULE = ["verbs", "apiGroups", "resources", "resourceNames", "nonResourceURLs"]


def cell(texts):
    return ",".join(text or "core" for text in texts) if texts else "-"


def rows(item):
    meta = item["metadata"]
    place = "/".join(part for part in [item["kind"], meta.get("namespace"), meta["name"]] if part)
    yield [place, "object"]
    for label in sorted(meta.get("labels", {})):
        if label.startswith(AGGREGATE):
            yield [place, "part-of", label.removeprefix(AGGREGATE)]
    for selector in (item.get("aggregationRule") or {}).get("clusterRoleSelectors", []):
        (label,) = selector["matchLabels"]
        yield [place, "aggregates", label.removeprefix(AGGREGATE)]
    for rule in item.get("rules") or []:
        yield [place, "rule"] + [cell(rule.get(field)) for field in RULE]
    if "roleRef" in item:
        yield [place, "role", item["roleRef"]["kind"], item["roleRef"]["name"]]
    for subject in item.get("subjects") or []:
        yield [place, "subject", subject["kind"], subject.get("namespace", "-"), subject["name"]]


def main():
    folder = pathlib.Path(sys.argv[1]) / FOLDER
    with open(sys.argv[2], "w") as out:
        for name in FILES:
            for item in yaml.safe_load((folder / f"{name}.yaml").read_text())["items"]:
                for row in rows(item):
                    out.write("\t".join(row) + "\n")


main()
