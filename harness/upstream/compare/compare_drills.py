"""Disrupts applications on real Kubernetes, and compares the outcome with that of `seatrial drill` on a snapshot taken before.

The cases of drills.yaml run at once on one cluster, each in its own namespace and on its own nodes.
"""

import ipaddress
import json
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from functools import partial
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
ROLLOUT_S = 60  # Enough to replace all pods of a case, or to get stuck.
GLOBAL_KINDS = ("Namespace", "Node")


class Case:
    def __init__(self, drill: str, name: str, options: Json) -> None:
        self.drill, self.name, self.options = drill, f"{drill}-{name}", options
        self.nodes = {f"{self.name}-{n}": zone for n, zone in enumerate("aab", 1)}
        self.lost: str | None = None
        self.objects: dict[str, dict[str, Json]] = {"Pod": {}, "EndpointSlice": {}}
        self.samples = [(0.0, 0, 0)]  # Time, ready pods and ready endpoints.

    def manifests(self, is_upgraded: bool = False) -> Iterator[Json]:
        options = self.options | (self.options["upgraded"] if is_upgraded else {})

        def manifest(version: str, kind: str, name: str, spec: Json, **metadata: Json) -> Json:
            return {"apiVersion": version, "kind": kind, "metadata": {"name": name, "namespace": self.name, **metadata}, "spec": spec}

        def term(key: str, value: str) -> Json:
            return {"matchExpressions": [{"key": key, "operator": "In", "values": [value]}]}

        # Kubernetes limits the rate of evictions by region and zone, so each case is a region.
        region, labels = {"topology.kubernetes.io/region": self.name}, {"app": "web"}
        selector, kind = {"matchLabels": labels}, options.get("kind", "Deployment")
        yield manifest("v1", "Namespace", self.name, {})
        for node, zone in self.nodes.items():
            attaching = {"volumes.kubernetes.io/controller-managed-attach-detach": "true"}
            yield manifest("v1", "Node", node, {}, labels=region | {HOST: node, ZONE: zone}, annotations=attaching)
        release = {"version": options["version"]} if "version" in options else {}
        port = {"port": 80, "targetPort": options.get("target", 80)}
        yield manifest("v1", "Service", "web", {"selector": options.get("selector", labels) | release, "ports": [port]})
        if "budget" in options:
            yield manifest("policy/v1", "PodDisruptionBudget", "web", {"selector": selector, "maxUnavailable": options["budget"]})
        probe, resources = {"tcpSocket": {"port": 80}, "periodSeconds": 1}, {"requests": {"cpu": options.get("cpu", "100m")}}
        pod: Json = {"nodeSelector": region, "containers": [{"name": "web", "image": "web", "readinessProbe": probe, "resources": resources}]}
        spec = {"replicas": options["replicas"], "selector": selector, "template": {"metadata": {"labels": labels | release}, "spec": pod}}
        pod["containers"][0] |= {"image": options.get("image", "web"), "ports": [{"name": "http", "containerPort": 80}]}
        if "policy" in options:
            spec["podManagementPolicy"] = options["policy"]
        if "written" in options:
            spec["replicas"] = options["written"]
            if spec["replicas"] is None:
                del spec["replicas"]
            target = {"apiVersion": "apps/v1", "kind": kind, "name": "web"}
            scaling = {"scaleTargetRef": target, "minReplicas": options["replicas"], "maxReplicas": 9}
            yield manifest("autoscaling/v2", "HorizontalPodAutoscaler", "web", scaling)
        if options.get("job"):
            task = {"nodeSelector": region, "restartPolicy": "Never", "containers": [{"name": "task", "image": "task"}]}
            yield manifest("batch/v1", "Job", "task", {"template": {"metadata": {"labels": labels}, "spec": task}})
        if options.get("placement") == "apart":
            pod["affinity"] = {
                "podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [{"labelSelector": selector, "topologyKey": HOST}]}
            }
        if options.get("placement") == "together":
            first = {"weight": 100, "preference": term(HOST, min(self.nodes))}
            pod["affinity"] = {"nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": [first]}}
        if "toleration" in options:
            pod["tolerations"] = [{"key": "node.kubernetes.io/unreachable", "effect": "NoExecute", "tolerationSeconds": options["toleration"]}]
        for n, zone in enumerate(options.get("volumes", [])):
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

    def webhook(self) -> Json:
        """Returns a webhook for the case's pods, which the case's own Service serves."""
        webhook = {
            "name": "pods.example.org",
            "failurePolicy": self.options["webhook"],
            "sideEffects": "None",
            "admissionReviewVersions": ["v1"],
            "clientConfig": {"service": {"namespace": self.name, "name": "web", "port": 80}},
            "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": self.name}},
            "rules": [{"operations": ["CREATE"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods"]}],
        }
        kind = {"apiVersion": "admissionregistration.k8s.io/v1", "kind": "ValidatingWebhookConfiguration"}
        return kind | {"metadata": {"name": self.name}, "webhooks": [webhook]}

    def rendering(self, is_upgraded: bool) -> Json:
        """Returns the input of an upgrade's drill. A snapshot would lack the replicas that the chart has."""
        room = {"status": {"capacity": ROOM, "allocatable": ROOM}}
        return {"apiVersion": "v1", "kind": "List", "items": [it | room if it["kind"] == "Node" else it for it in self.manifests(is_upgraded)]}

    def pods(self) -> list[Json]:
        return [pod for _, pod in sorted(self.objects["Pod"].items())]

    def sample(self) -> None:
        """Counts as a drill does: nothing on a lost node serves, even before Kubernetes notices."""
        pods = [it for it in self.pods() if "deletionTimestamp" not in it["metadata"] and it["spec"].get("nodeName") != self.lost]
        pods = [it for it in pods if "job-name" not in it["metadata"]["labels"]]
        ready = sum((it["type"], it["status"]) == ("Ready", "True") for pod in pods for it in pod["status"].get("conditions", []))
        endpoints = [it for part in list(self.objects["EndpointSlice"].values()) if part["ports"] for it in part["endpoints"] or []]
        self.samples.append((time.monotonic(), ready, sum(it["conditions"]["ready"] and it["nodeName"] != self.lost for it in endpoints)))

    def becomes_whole(self, seconds: float) -> bool:
        deadline = time.monotonic() + seconds
        # The Service of some cases never gets an endpoint.
        columns = [1] if self.options.get("unreachable") else [1, 2]
        while min(self.samples[-1][it] for it in columns) < self.options["replicas"]:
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
                mode = "crashing" if pod["spec"]["containers"][0]["image"] == "broken" else "ready"
                server.ask("PATCH", f"{path}/status", {"metadata": version, "status": pod_status(pod, mode, next(self.addresses))})

    def waited(self, pod: Json, mode: str) -> float:
        return time.monotonic() - self.since.setdefault((pod["metadata"]["uid"], mode), time.monotonic())


def volumes_of(pod: Json) -> set[str]:
    claims = [it["persistentVolumeClaim"]["claimName"] for it in pod["spec"].get("volumes", []) if "persistentVolumeClaim" in it]
    return {f"kubernetes.io/csi/{DRIVER}^{pod['metadata']['namespace']}-{claim}" for claim in claims}


def apply_chart(case: Case, helm: Callable[..., bool], out: Path, is_upgraded: bool) -> bool:
    """Installs or upgrades the namespaced objects of a case, with the three-way merge of Helm 3."""
    chart = out / f"{case.name}-chart"
    (chart / "templates").mkdir(parents=True, exist_ok=True)
    (chart / "Chart.yaml").write_text(json.dumps({"apiVersion": "v2", "name": "web", "version": "1.0.0"}))
    (chart / "templates/all.yaml").write_text(yaml.safe_dump_all(it for it in case.manifests(is_upgraded) if it["kind"] not in GLOBAL_KINDS))
    return helm("upgrade", "--install", "--server-side=false", f"--namespace={case.name}", "web", str(chart))


def disrupt(case: Case, kubectl: Callable[..., bool], helm: Callable[..., bool], out: Path) -> Json:
    """Returns what happens on Kubernetes."""
    first, began, is_stuck = len(case.samples) - 1, time.monotonic(), False
    if case.drill == "node-loss":
        case.lost = case.pods()[0]["spec"]["nodeName"]
        case.sample()
    elif case.drill == "bad-rollout":
        for image in ("broken", "web"):
            kubectl("set", "image", f"--namespace={case.name}", f"{case.options['kind']}/web", f"web={image}")
            time.sleep(ROLLOUT_S)
    elif case.drill == "upgrade":
        if not apply_chart(case, helm, out, is_upgraded=True):
            raise CannotRun(f"helm cannot upgrade {case.name}: see the logs in {out}")
        time.sleep(ROLLOUT_S)
    else:
        for node in case.nodes:
            is_stuck = not kubectl("drain", node, f"--timeout={STUCK_S}s")
            time.sleep(UPGRADE_S)
            kubectl("uncordon", node)
            if is_stuck:
                break
    heals = case.becomes_whole(NEVER_S)
    times, ready, endpoints = zip(*case.samples[first:], strict=True)
    violations = ["drain-stuck"] * is_stuck + ["outage" if any(endpoints) else "unreachable"] * (0 in endpoints)
    violations += ["too-few-ready"] * (min(ready) < case.options.get("floor", 0))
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
    if case.drill == "upgrade":
        file.with_suffix(".old.json").write_text(json.dumps(case.rendering(is_upgraded=False)))
        file.write_text(json.dumps(case.rendering(is_upgraded=True)))
        return case.rendering(is_upgraded=True)
    # The command has no save-only mode, so run its shortest drill.
    drill(program, out / case.name, "--kubeconfig", kubeconfig, "--namespace", case.name, "--save", file, "--only=rollout", "--nodes=1")
    snapshot: Json = json.loads(file.read_text())
    snapshot["objects"] = [it for it in snapshot["objects"] if it["kind"] != "Node" or it["metadata"]["name"] in case.nodes]
    file.write_text(json.dumps(snapshot))
    return snapshot


def simulate(case: Case, program: Path, out: Path) -> Json:
    """Returns what happens in the drill, in the form of `disrupt`."""
    arguments = [f"--target={case.lost}"] if case.lost else []
    if case.drill == "upgrade":
        arguments.append(f"--upgrade-from={out / case.name}.old.json")
    report = drill(program, out / case.name, "-f", out / f"{case.name}.json", "--only", case.drill, *arguments)
    answer: Json = next((it for it in report["answers"] if it["subject"]["kind"] != "Service"), {})
    violations = sorted({it["violation"] for it in report["findings"] if it["severity"] == "failure"})
    heals = answer.get("heal_ms") is not None
    heal_s = answer["heal_ms"] // 1000 if heals and case.lost else None
    return {"violations": violations, "fewest_ready": answer.get("fewest_ready"), "heals": heals, "heal_s": heal_s}


def compare(program: Path, kubeconfig: Path, out: Path, focus: str) -> int:
    """Writes the snapshots with Kubernetes' results to kubernetes.jsonl, and returns 1 if a drill has another result."""

    def run(tool: str, *arguments: str, text: str = "") -> bool:
        with (out / f"{tool}.log").open("ab") as log:
            command = [tool, f"--kubeconfig={kubeconfig}", *arguments]
            return not subprocess.run(command, input=text.encode(), stdout=log, stderr=log, check=False).returncode

    kubectl = partial(run, "kubectl")
    helm = partial(run, "helm")

    table = yaml.safe_load((HERE / "drills.yaml").read_text())
    cases = [case for kind, rows in table.items() for row in rows.items() if focus in (case := Case(kind, *row)).name]
    if not cases:
        raise CannotRun(f"no case of drills.yaml has '{focus}' in its name")
    nodes = Nodes(kubeconfig, cases)
    objects = [it for case in cases for it in case.manifests() if case.drill != "upgrade" or it["kind"] in GLOBAL_KINDS]
    is_created = kubectl("create", "-f-", text="\n".join(map(json.dumps, objects)))
    is_created &= all(apply_chart(case, helm, out, is_upgraded=False) for case in cases if case.drill == "upgrade")
    if not is_created or not all(case.becomes_whole(STUCK_S) for case in cases):
        raise CannotRun(f"the applications did not come up on Kubernetes: see the logs in {out}")
    if not all(kubectl("create", "-f-", text=json.dumps(case.webhook())) for case in cases if "webhook" in case.options):
        raise CannotRun(f"Kubernetes refuses a webhook: see the logs in {out}")
    snapshots = [take_snapshot(case, program, kubeconfig, out) for case in cases]
    print(f"Disrupting the applications on Kubernetes, which takes about {NEVER_S} s.")
    with ThreadPool(len(cases)) as pool:
        results = pool.map(lambda case: disrupt(case, kubectl, helm, out), cases)
    if not all(thread.is_alive() for thread in nodes.threads):
        raise CannotRun("the stand-in for the kubelets lost its connection")
    differs = False
    with (out / "kubernetes.jsonl").open("w") as file:
        for case, snapshot, theirs in zip(cases, snapshots, results, strict=True):
            record = {"name": case.name, "drill": case.drill, "target": case.lost, **theirs, "snapshot": snapshot}
            if case.drill == "upgrade":
                record["previous"] = case.rendering(is_upgraded=False)
            print(json.dumps(record, separators=(",", ":")), file=file)
    for case, theirs in zip(cases, results, strict=True):
        ours = simulate(case, program, out)
        is_same = ours | {"heal_s": theirs["heal_s"]} == theirs and abs((ours["heal_s"] or 0) - (theirs["heal_s"] or 0)) <= TOLERANCE_S
        print(f"{case.name}: {'same' if is_same else 'DIFFERS'}\n  Kubernetes {json.dumps(theirs)}\n  drill      {json.dumps(ours)}")
        differs |= not is_same
    return int(differs)
