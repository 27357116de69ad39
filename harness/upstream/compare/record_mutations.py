#!/usr/bin/env python3
"""Records how Kubernetes responds to the cases of mutations.yaml, for the tests of the API server.

It needs a new cluster of Kubernetes 1.36 or later, and leaves its objects there. The present recording is from 1.37.2.
"""

import argparse
import json
import time
from collections.abc import Iterator
from pathlib import Path

import yaml

from compare_api import Json, Server

HERE = Path(__file__).resolve().parent
RECORDING = HERE / "../../../cluster/apiserver/tests/api/mutations.jsonl"
POLICIES = "/apis/admissionregistration.k8s.io/v1/mutatingadmissionpolicies"
BINDINGS = "/apis/admissionregistration.k8s.io/v1/mutatingadmissionpolicybindings"
CONTAINERS = [{"name": "web", "image": "web:1"}, {"name": "log", "image": "log:1"}]
TEMPLATE = {"metadata": {"labels": {"app": "web"}}, "spec": {"containers": CONTAINERS}}
DEPLOYMENT = {"spec": {"replicas": 2, "selector": {"matchLabels": {"app": "web"}}, "template": TEMPLATE}}
KINDS: dict[str, tuple[str, Json]] = {
    "Deployment": ("/apis/apps/v1/namespaces/a/deployments", DEPLOYMENT),
    "ConfigMap": ("/api/v1/namespaces/a/configmaps", {"data": {"a": "1"}}),
}
RULE = {"apiGroups": ["*"], "apiVersions": ["*"], "resources": ["deployments", "configmaps"], "operations": ["CREATE", "UPDATE"]}

Request = tuple[str, str, Json]


def mutation(short: Json) -> Json:
    if "apply" in short:
        return {"patchType": "ApplyConfiguration", "applyConfiguration": {"expression": short.pop("apply")}}
    return {"patchType": "JSONPatch", "jsonPatch": {"expression": short.pop("patch")}}


def requests(name: str, case: Json) -> Iterator[Request]:
    """Yields the requests that prepare a case, and then the one that its policies match."""
    path, body = KINDS[case.get("kind", "Deployment")]
    create = ("POST", path, {"metadata": {"name": name, "labels": {"case": name}}, **body})
    if "update" in case:
        yield create
    for index, spec in enumerate(case["policies"]):
        metadata = {"name": f"{name}-{index}"}
        binding = {"policyName": metadata["name"], "matchResources": {"objectSelector": {"matchLabels": {"case": name}}}}
        binding |= spec.pop("binding", {})
        spec["mutations"] = [mutation(short) for short in spec.get("mutations", [spec])]
        defaults = {"reinvocationPolicy": "Never", "matchConstraints": {"resourceRules": [RULE]}}
        yield "POST", POLICIES, {"metadata": metadata, "spec": defaults | spec}
        yield "POST", BINDINGS, {"metadata": metadata, "spec": binding}
    yield ("PATCH", f"{path}/{name}", case["update"]) if "update" in case else create


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("kubeconfig")
    server = Server(parser.parse_args().kubeconfig)
    cases = yaml.safe_load((HERE / "mutations.yaml").read_text())
    plans = {title: list(requests(f"case-{index:02}", case)) for index, (title, case) in enumerate(cases.items())}
    rows = []

    def send(title: str, method: str, path: str, body: Json) -> None:
        code, response, _ = server.ask(method, path, body)
        for chosen in ("uid", "resourceVersion", "creationTimestamp", "managedFields"):
            response["metadata"].pop(chosen, None)
        is_dull = code < 300 and path in (POLICIES, BINDINGS)
        rows.append({"case": title, "method": method, "path": path, "body": body, "code": code, "response": None if is_dull else response})

    server.ask("POST", "/api/v1/namespaces", {"metadata": {"name": "a"}})
    send("parameters", "POST", KINDS["ConfigMap"][0], {"metadata": {"name": "settings"}, "data": {"replicas": "6"}})
    for title, plan in plans.items():
        for request in plan[:-1]:
            send(title, *request)
    # Kubernetes compiles policies in the background.
    time.sleep(15)
    for title, plan in plans.items():
        send(title, *plan[-1])
    RECORDING.write_text("".join(json.dumps(row, separators=(",", ":")) + "\n" for row in rows))


if __name__ == "__main__":
    main()
