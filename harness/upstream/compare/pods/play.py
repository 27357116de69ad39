"""Plays the cases on the cluster that node.sh has started, and records their facts: play.py FILE FOCUS."""

import base64
import http.client
import json
import os
import re
import signal
import ssl
import sys
import tempfile
import threading
import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from typing import Any

import yaml

Json = dict[str, Any]

AT_ONCE = 12  # cases mostly wait, but more would make probes time out on two cores
LIMIT_S = 120  # volumes are refreshed once a minute
QUIET_S = 4  # the kubelet notices changes once a second
NAMESPACE = "/api/v1/namespaces/default"
NODE = "/api/v1/nodes/node"
STAY = 'trap "echo terminated; exit 0" TERM; echo up; sleep 9999 & wait'
MASKS = {
    r"\d{4}-\d\d-\d\dT[\d:.]+(Z|[+-][\d:]+)": "TIME",
    r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}": "UID",
    r"[0-9a-f]{64}": "ID",
    r"10\.244\.\d+\.\d+": "POD-IP",
    r"kube-api-access-\w+": "kube-api-access",
    r"(?<=refused: 422).*|(?<=waiting\.message=).*|(?<=^status\.message=).*": "TEXT",
}


class Cluster:
    """A client that keeps every version of the pods, and their events."""

    def __init__(self, kubeconfig: Path) -> None:
        config = yaml.safe_load(kubeconfig.read_text())
        server, user = config["clusters"][0]["cluster"], config["users"][0]["user"]
        self.address = server["server"].removeprefix("https://")
        self.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self.tls.load_verify_locations(cadata=base64.b64decode(server["certificate-authority-data"]).decode())
        self.headers = {"Authorization": f"Bearer {user['token']}"} if "token" in user else {}
        if not self.headers:
            with tempfile.NamedTemporaryFile(buffering=0) as pem:
                pem.write(base64.b64decode(user["client-certificate-data"]) + base64.b64decode(user["client-key-data"]))
                self.tls.load_cert_chain(pem.name)
        self.seen: dict[tuple[str, str], list[Json]] = defaultdict(list)
        self.deleted: set[str] = set()

    def send(self, method: str, path: str, body: Json | None = None) -> http.client.HTTPResponse:
        link = http.client.HTTPSConnection(self.address, context=self.tls, timeout=None if "watch=" in path else LIMIT_S)
        media = "application/strategic-merge-patch+json" if method == "PATCH" else "application/json"
        link.request(method, path, json.dumps(body) if body else None, self.headers | {"Content-Type": media})
        return link.getresponse()

    def call(self, method: str, path: str, body: Json | None = None) -> str:
        response = self.send(method, path if path.startswith("/") else f"{NAMESPACE}/{path}", body)
        text = response.read().decode(errors="replace")
        if response.status >= 400:
            raise OSError(f"{response.status} {json.loads(text)['message'] if text.startswith('{') else text}")
        return text

    def is_ready(self) -> bool:
        with suppress(OSError):
            self.call("GET", "serviceaccounts/default")
            self.call("GET", "configmaps/kube-root-ca.crt")
            node = json.loads(self.call("GET", NODE))
            return "status.conditions[Ready].status=True" in flatten(node["status"], "status") and not node["spec"].get("taints")
        return False

    def follow(self, kind: str) -> None:
        for line in self.send("GET", f"{NAMESPACE}/{kind}?watch=true&resourceVersion=0&timeoutSeconds=7200"):
            change = json.loads(line)
            item = change["object"]
            name = item.get("involvedObject", item["metadata"])["name"]
            self.seen[kind, name].append(item)
            if (kind, change["type"]) == ("pods", "DELETED"):
                self.deleted.add(name)


def wait(what: str, holds: Callable[[], object]) -> None:
    deadline = time.monotonic() + LIMIT_S
    while not holds():
        if time.monotonic() > deadline:
            raise TimeoutError(f"waited for {what}")
        time.sleep(1)


def flatten(value: Any, path: str) -> Iterator[str]:
    """Lists the leaves of an object. Conditions are keyed by type, and other items by index."""
    if isinstance(value, dict) and value:
        for key, inner in value.items():
            yield from flatten(inner, f"{path}.{key}")
    elif isinstance(value, list):
        for index, item in enumerate(value):
            yield from flatten(item, f"{path}[{item['type'] if path.endswith('conditions') else index}]")
    elif value not in (None, ""):
        yield f"{path}={value}".replace("\n", "\\n")


def masked(fact: str) -> str:
    for pattern, mask in MASKS.items():
        fact = re.sub(pattern, mask, fact)
    return fact if len(fact) < 400 else f"{fact[:200]}... ({len(fact)} characters)"


def container(short: Json) -> Json:
    """Expands `run`, a script, and `stay`, a script after which the container waits for SIGTERM."""
    fields = {"name": "main", "image": "images.test/shell:1"} | short
    if "stay" in fields:
        fields["run"] = f"{fields.pop('stay')}\n{STAY}"
    if "run" in fields:
        # The order of lines is only certain within one stream.
        fields["command"] = ["sh", "-c", f"exec 2>&1\n{fields.pop('run')}"]
    return fields


class Play:
    """One case on the cluster. Each `step_` method is a step that README.md describes."""

    def __init__(self, cluster: Cluster, name: str, case: Json) -> None:
        self.cluster, self.name, self.case = cluster, name, case
        self.path = f"pods/{name}"
        self.noted: list[str] = []

    def run(self) -> list[str]:
        spec = {"nodeName": "node", "restartPolicy": "Never", "enableServiceLinks": False} | self.case.get("spec", {})
        spec["containers"] = [container(it) for it in [self.case.get("main", {}), *spec.get("containers", [])]]
        spec["initContainers"] = [container(it) for it in spec.get("initContainers", [])]
        try:
            self.step_create(self.case.get("objects", {}) | {"pods": {"metadata": self.case.get("metadata", {}), "spec": spec}})
            for step in self.case.get("steps", [{"until": "phase=(Succeeded|Failed)"}]):
                for verb, argument in step.items():
                    getattr(self, f"step_{verb}")(argument)
            self.step_until("startTime")
            wait("a steady state", self.is_steady)
        except OSError as error:
            self.noted.append(f"failed: {error}")
        facts = self.state() + self.history() + self.logs() + self.noted
        with suppress(OSError):
            self.cluster.call("DELETE", f"{self.path}?gracePeriodSeconds=1")
        return sorted({masked(fact) for fact in facts})

    def state(self) -> list[str]:
        facts = {"deleted"} if self.name in self.cluster.deleted else set()
        for pod in self.cluster.seen["pods", self.name][-1:]:
            facts.update(flatten(pod["status"], "status"))
        for event in self.cluster.seen["events", self.name]:
            probe = re.match(r"\w+ probe \w+", event["message"])
            words = [event["type"], event["reason"], event["involvedObject"].get("fieldPath"), probe and probe[0]]
            facts.add(" ".join(["event", *filter(None, words)]))
        return sorted(facts)

    def is_steady(self) -> bool:
        before = self.state()
        time.sleep(QUIET_S)
        # The sandbox of a finished pod stops a little later.
        is_over = {"status.phase=Succeeded", "status.phase=Failed"} & set(before) and "deleted" not in before
        return before == self.state() and not (is_over and "status.conditions[PodReadyToStartContainers].status=True" in before)

    def history(self) -> list[str]:
        statuses = json.dumps([pod["status"].get("containerStatuses", [])[:1] for pod in self.cluster.seen["pods", self.name]])
        return ["went back to ContainerCreating"] if re.search(r'CreateContainer\w*Error".*"ContainerCreating"', statuses) else []

    def logs(self) -> list[str]:
        specs = [pod["spec"] for pod in self.cluster.seen["pods", self.name][-1:] if self.name not in self.cluster.deleted]
        names = [it["name"] for spec in specs for kind in ("initContainers", "containers", "ephemeralContainers") for it in spec.get(kind, [])]
        return [line for name in names for line in self.log(f"container={name}")]

    def log(self, query: str) -> list[str]:
        try:
            lines = self.cluster.call("GET", f"{self.path}/log?{query}").splitlines(keepends=True)
        except OSError as error:
            return [f"log {query} refused: {error}"]
        return [f"log {query} {number:02}: {line!r}" for number, line in enumerate(lines)]

    def step_until(self, pattern: str) -> None:
        source = self.logs if pattern.startswith("log") else self.state
        wait(pattern, lambda: any(re.search(pattern, fact) for fact in source()))

    def step_sleep(self, seconds: int) -> None:
        time.sleep(seconds)

    def step_create(self, objects: Json) -> None:
        for collection, item in objects.items():
            self.cluster.call("POST", collection, item | {"metadata": {"name": self.name} | item.get("metadata", {})})

    def step_patch(self, patches: Json) -> None:
        for resource, patch in patches.items():
            collection, slash, subresource = resource.partition("/")
            self.cluster.call("PATCH", f"{collection}/{self.name}{slash}{subresource}", patch)

    def step_delete(self, resource: str) -> None:
        collection, _, query = resource.partition("?")
        self.cluster.call("DELETE", f"{collection}/{self.name}?{query}")

    def step_logs(self, queries: list[str]) -> None:
        self.noted += [line for query in queries for line in self.log(query)]

    def step_metrics(self, families: dict[str, list[str]]) -> None:
        def series() -> list[str]:
            found = []
            for path, names in families.items():
                for name, labels in re.findall(r"^(\w+)\{(.*)\}", self.cluster.call("GET", f"{NODE}/proxy/{path}"), re.MULTILINE):
                    if name in names and f'pod="{self.name}"' in labels and 'container="main"' in labels:
                        found.append(f"metric {path} {name} " + re.sub(r'\bid="[^"]*"', "id", ",".join(sorted(labels.split(",")))))
            return found

        # Both agents measure every 10 to 15 seconds.
        time.sleep(30)
        found = series()
        self.noted += [f"{it} x{found.count(it)}" for it in found] or ["failed: no metrics"]

    def step_signal(self, signals: dict[str, str]) -> None:
        # /proc and /run are those of node.sh's namespaces, so they show only this cluster.
        found = {}
        for file in Path("/proc").glob("[0-9]*/comm"):
            with suppress(OSError):
                if file.read_text() == "containerd\n":
                    found["containerd"] = int(file.parent.name)
        for file in [it for state in ("containerd", "seaworthy/*/state") for it in Path("/run").glob(f"{state}/*.task/k8s.io/*/config.json")]:
            with suppress(OSError, ValueError):
                annotations = json.loads(file.read_text())["annotations"]
                if annotations["io.kubernetes.cri.sandbox-name"] == self.name:
                    found[annotations["io.kubernetes.cri.container-type"]] = int(file.with_name("init.pid").read_text())
        for target, name in signals.items():
            if target not in found:
                raise ProcessLookupError(f"no process of {target}")
            os.kill(found[target], signal.Signals[name])


def main(file: str, focus: str) -> None:
    if os.getppid() != 1:
        sys.exit("play.py signals processes, so it runs only under node.sh: run 'cargo compare pods'")
    cases = {name: case for it in sorted(Path(__file__).parent.glob("*.yaml")) for name, case in yaml.safe_load(it.read_text()).items()}
    cluster = Cluster(Path(os.environ["KUBECONFIG"]))
    plays = [Play(cluster, name, case) for name, case in cases.items() if any(text in name for text in focus.split(","))]
    if not plays:
        sys.exit(f"no pod matches '{focus}'; the pods are: {', '.join(cases)}")
    wait("the node", cluster.is_ready)
    for kind in ("pods", "events"):
        threading.Thread(target=cluster.follow, args=[kind], daemon=True).start()
    # Long cases go first, so that they wait while the others run.
    together = sorted((play for play in plays if not play.case.get("alone")), key=lambda play: -len(play.case.get("steps", [])))
    with ThreadPoolExecutor(AT_ONCE) as pool:
        facts = dict(pool.map(lambda play: (play.name, play.run()), together))
    facts |= {play.name: play.run() for play in plays if play.case.get("alone")}
    Path(file).write_text(json.dumps(facts, indent=1, sort_keys=True))
    # The cgroups of containers would outlast the namespaces.
    wait("the deletion of all pods", lambda: not json.loads(cluster.call("GET", "pods"))["items"])


if __name__ == "__main__":
    main(*sys.argv[1:])
