"""Drains and loses nodes of real Kubernetes, and compares the outcome with that of `seatrial drill` on a snapshot taken before.

The cases of drills.yaml run at once on one cluster, each in its own namespace and on its own nodes.
"""

import ipaddress
import json
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from multiprocessing.pool import ThreadPool
from pathlib import Path

import yaml

from clusters import HERE, CannotRun
from compare_api import Server
from stand_in import HEARTBEAT_S, POD_RANGE, ROOM, Json, now, pod_status

ZONE, HOST, DRIVER = "topology.kubernetes.io/zone", "kubernetes.io/hostname", "disk.example.com"
START_S, SHUTDOWN_S, UPGRADE_S = 5, 1, 30  # As in a drill.
STUCK_S = 90  # Several times the longest drain that completes.
NEVER_S = 500  # Enough to notice a lost node, and then for the default toleration, or for a short one and a forced detach.
TOLERANCE_S = 15  # A node is lost anywhere between two heartbeats, and checked every 5 s.
TICK_S = 0.25


class Case:
    def __init__(self, drill: str, name: str, options: Json) -> None:
        self.drill, self.name, self.options = drill, f"{drill}-{name}", options
        self.nodes = {f"{self.name}-{n}": zone for n, zone in enumerate("aab", 1)}
        self.lost: str | None = None
        self.objects: dict[str, dict[str, Json]] = {"Pod": {}, "EndpointSlice": {}}
        self.samples = [(0.0, 0, 0)]  # Time, ready pods and ready endpoints.

    def manifests(self) -> Iterator[Json]:
        def manifest(version: str, kind: str, name: str, spec: Json, **metadata: Json) -> Json:
            return {"apiVersion": version, "kind": kind, "metadata": {"name": name, "namespace": self.name, **metadata}, "spec": spec}

        def term(key: str, value: str) -> Json:
            return {"matchExpressions": [{"key": key, "operator": "In", "values": [value]}]}

        # Kubernetes limits the rate of evictions by region and zone, so each case is a region.
        region, labels = {"topology.kubernetes.io/region": self.name}, {"app": "web"}
        selector, kind = {"matchLabels": labels}, self.options.get("kind", "Deployment")
        yield manifest("v1", "Namespace", self.name, {})
        for node, zone in self.nodes.items():
            attaching = {"volumes.kubernetes.io/controller-managed-attach-detach": "true"}
            yield manifest("v1", "Node", node, {}, labels=region | {HOST: node, ZONE: zone}, annotations=attaching)
        yield manifest("v1", "Service", "web", {"selector": labels, "ports": [{"port": 80}]})
        if "budget" in self.options:
            yield manifest("policy/v1", "PodDisruptionBudget", "web", {"selector": selector, "maxUnavailable": self.options["budget"]})
        probe, resources = {"tcpSocket": {"port": 80}, "periodSeconds": 1}, {"requests": {"cpu": self.options.get("cpu", "100m")}}
        pod: Json = {"nodeSelector": region, "containers": [{"name": "web", "image": "web", "readinessProbe": probe, "resources": resources}]}
        spec = {"replicas": self.options["replicas"], "selector": selector, "template": {"metadata": {"labels": labels}, "spec": pod}}
        if self.options.get("placement") == "apart":
            pod["affinity"] = {
                "podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [{"labelSelector": selector, "topologyKey": HOST}]}
            }
        if self.options.get("placement") == "together":
            first = {"weight": 100, "preference": term(HOST, min(self.nodes))}
            pod["affinity"] = {"nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": [first]}}
        if "toleration" in self.options:
            pod["tolerations"] = [{"key": "node.kubernetes.io/unreachable", "effect": "NoExecute", "tolerationSeconds": self.options["toleration"]}]
        for n, zone in enumerate(self.options.get("volumes", [])):
            volume, size, once = f"{self.name}-data-web-{n}", {"storage": "1Gi"}, {"accessModes": ["ReadWriteOnce"], "storageClassName": ""}
            disk = {"csi": {"driver": DRIVER, "volumeHandle": volume}, "nodeAffinity": {"required": {"nodeSelectorTerms": [term(ZONE, zone)]}}}
            claim = {**once, "resources": {"requests": size}}
            yield manifest("v1", "PersistentVolume", volume, {**once, **disk, "capacity": size})
            yield manifest("v1", "PersistentVolumeClaim", f"data-web-{n}", claim | {"volumeName": volume})
            pod["containers"][0]["volumeMounts"] = [{"name": "data", "mountPath": "/data"}]
            if kind == "StatefulSet":
                spec["volumeClaimTemplates"] = [{"metadata": {"name": "data"}, "spec": claim}]
            else:
                pod["volumes"] = [{"name": "data", "persistentVolumeClaim": {"claimName": f"data-web-{n}"}}]
        yield manifest("apps/v1", kind, "web", spec)

    def pods(self) -> list[Json]:
        return [pod for _, pod in sorted(self.objects["Pod"].items())]

    def sample(self) -> None:
        """Counts as a drill does: nothing on a lost node serves, even before Kubernetes notices."""
        pods = [it for it in self.pods() if "deletionTimestamp" not in it["metadata"] and it["spec"].get("nodeName") != self.lost]
        ready = sum((it["type"], it["status"]) == ("Ready", "True") for pod in pods for it in pod["status"].get("conditions", []))
        endpoints = [it for part in list(self.objects["EndpointSlice"].values()) for it in part["endpoints"] or []]
        self.samples.append((time.monotonic(), ready, sum(it["conditions"]["ready"] and it["nodeName"] != self.lost for it in endpoints)))

    def becomes_whole(self, seconds: float) -> bool:
        deadline = time.monotonic() + seconds
        while min(self.samples[-1][1:]) < self.options["replicas"]:
            if time.monotonic() > deadline:
                return False
            time.sleep(TICK_S)
        return True


class Nodes:
    """Stands in for the kubelets and for the attacher of a CSI driver, and shows each case its objects."""

    def __init__(self, kubeconfig: Path, cases: list[Case]) -> None:
        self.kubeconfig, self.cases = str(kubeconfig), {case.name: case for case in cases}
        self.addresses = map(str, ipaddress.ip_network(POD_RANGE).hosts())
        self.attached: dict[str, set[str]] = {}  # by node
        self.reported: dict[str, tuple[float, set[str]]] = {}  # by node: the time, and the volumes in use
        self.since: dict[tuple[str, str], float] = {}  # by a pod's UID and its next mode
        paths = ["/api/v1/nodes", "/api/v1/pods", "/apis/discovery.k8s.io/v1/endpointslices", "/apis/storage.k8s.io/v1/volumeattachments"]
        self.threads = [threading.Thread(target=self.follow, args=[path], daemon=True) for path in paths]
        self.threads.append(threading.Thread(target=self.serve, daemon=True))
        for thread in self.threads:
            thread.start()

    def follow(self, path: str) -> None:
        server, watch = Server(self.kubeconfig), Server(self.kubeconfig).connection
        watch.timeout = None
        watch.request("GET", f"{path}?watch=true&resourceVersion=0&timeoutSeconds=3600", headers=server.headers)
        for change in map(json.loads, watch.getresponse()):
            item = change["object"]
            kind, name = item["kind"], item["metadata"]["name"]
            if kind == "Node":
                self.attached[name] = {it["name"] for it in item["status"].get("volumesAttached", [])}
            elif kind == "VolumeAttachment":
                server.ask("PATCH", f"{path}/{name}/status", {"status": {"attached": True}})
            elif case := self.cases.get(item["metadata"]["namespace"]):
                case.objects[kind][name] = item
                if change["type"] == "DELETED":
                    del case.objects[kind][name]
                case.sample()

    def serve(self) -> None:
        server = Server(self.kubeconfig)
        while True:
            time.sleep(TICK_S)
            for case in self.cases.values():
                for node in case.nodes:
                    if node in self.attached and node != case.lost:
                        self.run_node(server, node, [it for it in case.pods() if it["spec"].get("nodeName") == node])

    def run_node(self, server: Server, node: str, pods: list[Json]) -> None:
        in_use = {volume for pod in pods for volume in volumes_of(pod)}
        at, reported = self.reported.get(node, (0, None))
        if in_use != reported or time.monotonic() > at + HEARTBEAT_S:
            ready = {"type": "Ready", "status": "True", "lastHeartbeatTime": now()}
            status = {"conditions": [ready], "capacity": ROOM, "allocatable": ROOM, "volumesInUse": sorted(in_use)}
            server.ask("PATCH", f"/api/v1/nodes/{node}/status", {"status": status})
            self.reported[node] = time.monotonic(), in_use
        for pod in pods:
            meta = pod["metadata"]
            path = f"/api/v1/namespaces/{meta['namespace']}/pods/{meta['name']}"
            if "deletionTimestamp" in meta:
                if self.waited(pod, "gone") > SHUTDOWN_S:
                    server.ask("DELETE", path, {"gracePeriodSeconds": 0, "preconditions": {"uid": meta["uid"]}})
            elif pod["status"]["phase"] == "Pending" and volumes_of(pod) <= self.attached[node] and self.waited(pod, "ready") > START_S:
                version = {"resourceVersion": meta["resourceVersion"]}
                server.ask("PATCH", f"{path}/status", {"metadata": version, "status": pod_status(pod, "ready", next(self.addresses))})

    def waited(self, pod: Json, mode: str) -> float:
        return time.monotonic() - self.since.setdefault((pod["metadata"]["uid"], mode), time.monotonic())


def volumes_of(pod: Json) -> set[str]:
    claims = [it["persistentVolumeClaim"]["claimName"] for it in pod["spec"].get("volumes", []) if "persistentVolumeClaim" in it]
    return {f"kubernetes.io/csi/{DRIVER}^{pod['metadata']['namespace']}-{claim}" for claim in claims}


def disrupt(case: Case, kubectl: Callable[..., bool]) -> Json:
    """Returns what happens on Kubernetes."""
    first, began, is_stuck = len(case.samples) - 1, time.monotonic(), False
    if case.drill == "node-loss":
        case.lost = case.pods()[0]["spec"]["nodeName"]
        case.sample()
    else:
        for node in case.nodes:
            is_stuck = not kubectl("drain", node, f"--timeout={STUCK_S}s")
            time.sleep(UPGRADE_S)
            kubectl("uncordon", node)
            if is_stuck:
                break
    heals = case.becomes_whole(NEVER_S)
    times, ready, endpoints = zip(*case.samples[first:], strict=True)
    violations = ["drain-stuck"] * is_stuck + ["outage"] * (0 in endpoints)
    heal_s = round(times[-1] - began) if heals and case.lost else None
    return {"violations": violations, "fewest_ready": min(ready), "heals": heals, "heal_s": heal_s}


def drill(program: Path, out: Path, *arguments: str | Path) -> Json:
    done = subprocess.run([program, "drill", "--seed=1", "--no-remedies", "--json", "--out", out, *arguments], capture_output=True, check=False)
    if not done.stdout:
        raise CannotRun(f"seatrial drill failed: {done.stderr.decode()}")
    return dict(json.loads(done.stdout))


def take_snapshot(case: Case, program: Path, kubeconfig: Path, out: Path) -> Json:
    """Saves a snapshot without the nodes of other cases."""
    file = out / f"{case.name}.json"
    # The command cannot only save, so it gets its shortest drill.
    drill(program, out / case.name, "--kubeconfig", kubeconfig, "--namespace", case.name, "--save", file, "--only=rollout", "--nodes=1")
    snapshot: Json = json.loads(file.read_text())
    snapshot["objects"] = [it for it in snapshot["objects"] if it["kind"] != "Node" or it["metadata"]["name"] in case.nodes]
    file.write_text(json.dumps(snapshot))
    return snapshot


def simulate(case: Case, program: Path, out: Path) -> Json:
    """Returns what happens in the drill, in the form of `disrupt`."""
    report = drill(program, out / case.name, "-f", out / f"{case.name}.json", "--only", case.drill, *(["--target", case.lost] if case.lost else []))
    answer: Json = next((it for it in report["answers"] if it["subject"]["kind"] != "Service"), {})
    violations, heals = sorted({it["violation"] for it in report["findings"]}), answer.get("heal_ms") is not None
    heal_s = answer["heal_ms"] // 1000 if heals and case.lost else None
    return {"violations": violations, "fewest_ready": answer.get("fewest_ready"), "heals": heals, "heal_s": heal_s}


def compare(program: Path, kubeconfig: Path, out: Path, focus: str) -> int:
    """Writes the snapshots with Kubernetes' results to kubernetes.jsonl, and returns 1 if a drill has another result."""

    def kubectl(*arguments: str, text: str = "") -> bool:
        with (out / "kubectl.log").open("ab") as log:
            command = ["kubectl", f"--kubeconfig={kubeconfig}", *arguments]
            return not subprocess.run(command, input=text.encode(), stdout=log, stderr=log, check=False).returncode

    table = yaml.safe_load((HERE / "drills.yaml").read_text())
    cases = [case for kind, rows in table.items() for row in rows.items() if focus in (case := Case(kind, *row)).name]
    if not cases:
        raise CannotRun(f"no case of drills.yaml has '{focus}' in its name")
    nodes = Nodes(kubeconfig, cases)
    is_created = kubectl("create", "-f-", text="\n".join(json.dumps(it) for case in cases for it in case.manifests()))
    if not is_created or not all(case.becomes_whole(STUCK_S) for case in cases):
        raise CannotRun(f"the applications did not come up on Kubernetes: see the logs in {out}")
    snapshots = [take_snapshot(case, program, kubeconfig, out) for case in cases]
    print(f"Draining and losing nodes on Kubernetes, which takes about {NEVER_S} s.")
    with ThreadPool(len(cases)) as pool:
        results = pool.map(lambda case: disrupt(case, kubectl), cases)
    if not all(thread.is_alive() for thread in nodes.threads):
        raise CannotRun("the stand-in for the kubelets lost its connection")
    differs = False
    with (out / "kubernetes.jsonl").open("w") as file:
        for case, snapshot, theirs in zip(cases, snapshots, results, strict=True):
            record = {"name": case.name, "drill": case.drill, "target": case.lost, **theirs, "snapshot": snapshot}
            print(json.dumps(record, separators=(",", ":")), file=file)
    for case, theirs in zip(cases, results, strict=True):
        ours = simulate(case, program, out)
        is_same = ours | {"heal_s": theirs["heal_s"]} == theirs and abs((ours["heal_s"] or 0) - (theirs["heal_s"] or 0)) <= TOLERANCE_S
        print(f"{case.name}: {'same' if is_same else 'DIFFERS'}\n  Kubernetes {json.dumps(theirs)}\n  drill      {json.dumps(ours)}")
        differs |= not is_same
    return int(differs)
