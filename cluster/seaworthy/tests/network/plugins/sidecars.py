"""Does for driver.py what external-provisioner, external-attacher and external-resizer do, through `kubectl proxy`."""

import glob
import json
import os
import time
import urllib.request

DRIVER = "disks.example.com"
CORE, STORAGE = "/api/v1", "/apis/storage.k8s.io/v1"


def ask(path, method="GET", body=None):
    kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
    data = body and json.dumps(body).encode()
    request = urllib.request.Request(f"http://127.0.0.1:8001{path}", data, {"Content-Type": kind}, method=method)
    return json.load(urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=10))


def provision(claim):
    meta, size = claim["metadata"], claim["spec"]["resources"]["requests"]
    name = f"pvc-{meta['uid']}"
    if claim["status"]["phase"] == "Pending" and "volumeName" not in claim["spec"]:
        os.makedirs(f"switch/disks/{name}", exist_ok=True)
        secret = {"namespace": meta["namespace"], "name": "disks"}
        source = {"driver": DRIVER, "volumeHandle": name, "volumeAttributes": {"made": "here"}, "nodeStageSecretRef": secret}
        spec = {key: claim["spec"][key] for key in ["accessModes", "storageClassName"]}
        spec |= {"capacity": size, "csi": source, "mountOptions": ["noatime"]}
        spec["claimRef"] = {key: meta[key] for key in ["namespace", "name", "uid"]}
        ask(f"{CORE}/persistentvolumes", "POST", {"metadata": {"name": name}, "spec": spec})
    elif claim["status"].get("capacity", size) != size and claim["status"].get("allocatedResources") != size:
        ask(f"{CORE}/persistentvolumes/{name}", "PATCH", {"spec": {"capacity": size}})
        status = {"allocatedResources": size, "allocatedResourceStatuses": {"storage": "NodeResizePending"}}
        ask(f"{CORE}/namespaces/{meta['namespace']}/persistentvolumeclaims/{meta['name']}/status", "PATCH", {"status": status})


def attach(attachment):
    meta, spec = attachment["metadata"], attachment["spec"]
    path, handle = f"{STORAGE}/volumeattachments/{meta['name']}", spec["source"]["persistentVolumeName"]
    [driver] = ask(f"{STORAGE}/csinodes/{spec['nodeName']}")["spec"]["drivers"]
    link = f"switch/disks/{handle}@{driver['nodeID']}"
    if "deletionTimestamp" in meta:
        if os.path.exists(link):
            os.remove(link)
        ask(path, "PATCH", {"metadata": {"uid": meta["uid"], "finalizers": None}})
    elif not attachment.get("status", {}).get("attached"):
        ask(path, "PATCH", {"metadata": {"resourceVersion": meta["resourceVersion"], "finalizers": ["external-attacher/disks"]}})
        open(link, "w").close()
        if len(glob.glob(f"switch/disks/{handle}@*")) > 1:
            with open("switch/disks/mistakes", "a") as lines:
                print(f"{handle} is attached twice", file=lines)
        ask(f"{path}/status", "PATCH", {"status": {"attached": True, "attachmentMetadata": {"device": handle}}})


def each(path, is_own, handle):
    for item in filter(is_own, ask(path)["items"]):
        try:
            handle(item)
        except OSError as error:
            print(item["metadata"]["name"], error, flush=True)


def is_handed_over(claim):
    return claim["metadata"].get("annotations", {}).get("volume.kubernetes.io/storage-provisioner") == DRIVER


while True:
    time.sleep(0.3)
    try:
        each(f"{CORE}/persistentvolumeclaims", is_handed_over, provision)
        each(f"{STORAGE}/volumeattachments", lambda attachment: attachment["spec"]["attacher"] == DRIVER, attach)
    except OSError as error:
        print(error, flush=True)
