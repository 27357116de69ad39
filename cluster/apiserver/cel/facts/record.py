#!/usr/bin/env python3
"""Writes cases.jsonl from the results of Kubernetes' own libraries. Needs Go."""

import json
import os
import re
import subprocess
import tempfile
from pathlib import Path
from typing import Any

HERE = Path(__file__).resolve().parent
MODULES = ["k8s.io/apiextensions-apiserver@v0.35.12", "k8s.io/apiserver@v0.35.12", "github.com/google/cel-go@v0.26.0"]
GROUP_MAX_BYTES = 20_000


def go(work: Path, *arguments: str, **environment: str) -> str:
    return subprocess.check_output(["go", *arguments], cwd=work, env={**os.environ, **environment}, text=True)


def hooked(source: str) -> str:
    """Makes upstream's tests record each rule before they run it."""
    estimates = source.find("func TestCelEstimatedCostStability")

    def hook(call: re.Match[str]) -> str:
        value = "nil" if 0 <= estimates < call.start() else "tt.obj"
        return f"record(tt.schema, {value}, {call[1]}); {call[0]}"

    return re.sub(r"s := withRule\(\*tt.schema, (\w+)\)", hook, source).replace("t.Parallel()", "")


def answers(work: Path) -> list[dict[str, Any]]:
    go(work, "mod", "init", "record")
    go(work, "get", *MODULES)
    cache = Path(go(work, "env", "GOMODCACHE").strip())
    extensions, apiserver, cel = (cache / module for module in MODULES)
    for file in [*(extensions / "pkg/apiserver/schema/cel").glob("*.go"), HERE / "record_test.go"]:
        (work / file.name).write_text(hooked(file.read_text()))
    files = [apiserver / f"pkg/cel/library/{name}_test.go" for name in "cidr cost format ip quantity semver".split()]
    files += [cel / f"ext/{name}_test.go" for name in "strings lists sets comprehensions formatting".split()]
    files.append(HERE / "more.cel")
    tests = "TestFiles|TestValidationExpressions$|CostStability"
    go(work, "test", "-mod=mod", "-vet=off", "-run", tests, FILES=os.pathsep.join(map(str, files)))
    return [json.loads(line) for line in (work / "answers.jsonl").open()]


def compact(value: object) -> str:
    return json.dumps(value, separators=(",", ":"), ensure_ascii=False)


def main() -> None:
    groups: dict[str, dict[str, Any]] = {}
    with tempfile.TemporaryDirectory() as work:
        for row in answers(Path(work)):
            head = compact({key: row.pop(key) for key in ("schema", "self") if key in row})
            # Some of cel-go's tests use variables and functions that Kubernetes lacks. The short ones are from more.cel.
            is_foreign = head == "{}" and "undeclared reference" in row.get("invalid", "") and len(row["expr"]) > 8
            if len(head) <= GROUP_MAX_BYTES and not is_foreign:
                groups.setdefault(head, {})[row.pop("expr")] = row
    with (HERE / "cases.jsonl").open("w") as out:
        for head, rows in sorted(groups.items()):
            print(head, *(compact({"expr": expr, **row}) for expr, row in sorted(rows.items())), sep="\n", file=out)


main()
