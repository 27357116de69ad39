"""Stands in for the kubelets of three nodes. It reports statuses and answers on port 80, and runs no container."""

import http.client
import ipaddress
import json
import re
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

from compare_api import Server

Json = dict[str, Any]

NODES = {f"node-{n}": f"127.0.1.{n}" for n in (1, 2, 3)}
ROOM = {"cpu": "4", "memory": "8Gi", "pods": "110"}
POD_RANGE = "10.200.0.0/16"
HEARTBEAT_S = 10
SHORT_DEADLINE_S = 10  # Deadlines this short expire immediately; longer ones never do.


def now() -> str:
    return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())


def pod_status(pod: Json, mode: str, address: str) -> Json:
    """Returns what a kubelet reports of a pod whose containers are in a mode."""
    state: Json = {"running": {"startedAt": now()}}
    phase = "Running"
    if mode == "missing":
        phase, state = "Pending", {"waiting": {"reason": "ImagePullBackOff"}}
    elif mode == "crashing":
        state = {"waiting": {"reason": "CrashLoopBackOff"}}
    elif mode.startswith("exit-"):
        code = int(mode.removeprefix("exit-"))
        phase, state = "Failed" if code else "Succeeded", {"terminated": {"exitCode": code, "finishedAt": now()}}
    ready = "running" in state
    each = {"state": state, "ready": ready, "restartCount": 3 if mode == "crashing" else 0, "imageID": ""}
    return {
        "phase": phase,
        "podIP": address,
        "podIPs": [{"ip": address}],
        "startTime": pod["status"].get("startTime", now()),
        "conditions": [{"type": "Ready", "status": str(ready), "lastTransitionTime": now()}],
        "containerStatuses": [each | {"name": it["name"], "image": it["image"]} for it in pod["spec"]["containers"]],
    }


def mode_of(pod: Json) -> str:
    """Returns what the containers of a pod do, as a mode of the stories. Like a hollow node, it knows some images and commands."""
    container = pod["spec"]["containers"][0]
    if "hollow/missing" in container["image"]:
        return "missing"
    if "deletionTimestamp" in pod["metadata"]:
        return "exit-0"
    command = " ".join(container.get("command", []) + container.get("args", []))
    index = pod["metadata"].get("labels", {}).get("batch.kubernetes.io/job-completion-index", "")
    if ends := re.search(r"(?:^|/|-c )(true|false|exit (\d+))$", command.replace("$(JOB_COMPLETION_INDEX)", index)):
        code, policy = int(ends[2] or ends[1] == "false"), pod["spec"]["restartPolicy"]
        return "crashing" if policy == "Always" or (code and policy == "OnFailure") else f"exit-{code}"
    return "ready"


def host_ports(pod: Json) -> set[tuple[str, str, str, int]]:
    ports = [port for container in pod["spec"]["containers"] for port in container.get("ports", []) if "hostPort" in port]
    return {(pod["spec"]["nodeName"], it.get("hostIP", ""), it["protocol"], it["hostPort"]) for it in ports}


class Demo(BaseHTTPRequestHandler):
    """Responds for all pods like the image of kubectl's update demo."""

    def do_GET(self) -> None:
        self.send_response_only(200)
        self.end_headers()
        self.wfile.write(b'{"image": "nautilus.jpg"}')


class StandIn:
    def __init__(self, kubeconfig: str) -> None:
        self.kubeconfig = kubeconfig
        self.admitted: dict[str, Json] = {}  # by UID
        self.addresses = map(str, ipaddress.ip_network(POD_RANGE).hosts())

    def start(self) -> None:
        """Registers the nodes, and serves them until the process ends."""
        server = Server(self.kubeconfig)
        for name, address in NODES.items():
            labels = {"kubernetes.io/hostname": name, "kubernetes.io/os": "linux"}
            status = {"capacity": ROOM, "allocatable": ROOM, "addresses": [{"type": "InternalIP", "address": address}]}
            server.ask("POST", "/api/v1/nodes", {"metadata": {"name": name, "labels": labels}, "status": status})
        self.report_nodes(server)
        threading.Thread(target=ThreadingHTTPServer(("", 80), Demo).serve_forever, daemon=True).start()
        for work in (self.report_nodes, self.follow_pods):
            threading.Thread(target=self.repeat, args=[work], daemon=True).start()

    def repeat(self, work: Callable[[Server], None]) -> None:
        server = Server(self.kubeconfig)
        while True:
            with suppress(OSError, http.client.HTTPException):
                work(server)
            time.sleep(1)

    def report_nodes(self, server: Server) -> None:
        for name in NODES:
            capacity = server.ask("GET", f"/api/v1/nodes/{name}").body.get("status", {}).get("capacity", ROOM)
            ready = {"type": "Ready", "status": "True", "reason": "KubeletReady", "lastHeartbeatTime": now()}
            server.ask("PATCH", f"/api/v1/nodes/{name}/status", {"status": {"conditions": [ready], "allocatable": capacity}})
        time.sleep(HEARTBEAT_S)

    def follow_pods(self, server: Server) -> None:
        watch = Server(self.kubeconfig).connection
        watch.request("GET", "/api/v1/pods?watch=true&resourceVersion=0", headers=server.headers)
        answer = watch.getresponse()
        for change in map(json.loads, answer if answer.status == 200 else ()):
            pod = change["object"]
            if change["type"] == "DELETED":
                self.admitted.pop(pod["metadata"]["uid"], None)
            elif pod.get("spec", {}).get("nodeName") in NODES:
                self.run_pod(server, pod)

    def run_pod(self, server: Server, pod: Json) -> None:
        """Takes one step. If its write conflicts, the watch brings the newer pod."""
        meta = pod["metadata"]
        path = f"/api/v1/namespaces/{meta['namespace']}/pods/{meta['name']}"
        if pod["status"]["phase"] in ("Succeeded", "Failed"):
            if meta.get("deletionGracePeriodSeconds"):
                server.ask("DELETE", path, {"gracePeriodSeconds": 0, "preconditions": {"uid": meta["uid"]}})
        elif pod["status"].get("observedGeneration") != meta["generation"] or "hostIP" not in pod["status"]:
            status = self.status(pod) | {"observedGeneration": meta["generation"], "hostIP": NODES[pod["spec"]["nodeName"]]}
            status["hostIPs"] = [{"ip": status["hostIP"]}]
            server.ask("PATCH", f"{path}/status", {"metadata": {"resourceVersion": meta["resourceVersion"]}, "status": status})

    def status(self, pod: Json) -> Json:
        uid = pod["metadata"]["uid"]
        if uid not in self.admitted and any(host_ports(pod) & host_ports(other) for other in self.admitted.values()):
            return {"phase": "Failed", "reason": "NodePorts"}
        self.admitted[uid] = pod
        if "activeDeadlineSeconds" in pod["spec"] and pod["spec"]["activeDeadlineSeconds"] <= SHORT_DEADLINE_S:
            return {"phase": "Failed", "reason": "DeadlineExceeded"}
        status = pod_status(pod, mode_of(pod), pod["status"].get("podIP") or next(self.addresses))
        ready = status["conditions"][0]
        own = [ready, ready | {"type": "ContainersReady"}, *(ready | {"type": it, "status": "True"} for it in ("Initialized", "PodScheduled"))]
        conditions = {it["type"]: it for it in pod["status"].get("conditions", []) + own}
        return status | {"conditions": [it | {"observedGeneration": pod["metadata"]["generation"]} for it in conditions.values()]}
