"""The node service of a CSI driver whose volumes are directories that all hosts share, and its registrar.

Usage: driver.py NODE. A call that breaks a rule of the specification is refused and written to switch/disks/mistakes.
The response to the first NodeStageVolume and NodeUnpublishVolume of each volume is dropped.
"""

import os
import subprocess
import sys

import grpc
from wire import entries, serve

NODE = sys.argv[1]
SOCKET = "/run/csi.sock"
STAGE_UNSTAGE_VOLUME, EXPAND_VOLUME, SINGLE_NODE_WRITER = 1, 3, 1
answered: set[object] = set()


def note(file, text):
    with open(f"switch/disks/{file}", "a") as lines:
        print(text, file=lines)


def require(context, holds, rule):
    if not holds:
        note("mistakes", f"{NODE}: {rule}")
        context.abort(grpc.StatusCode.FAILED_PRECONDITION, rule)


def lose_first_answer(context, call):
    if call not in answered:
        answered.add(call)
        context.abort(grpc.StatusCode.DEADLINE_EXCEEDED, "the answer was lost")


def mounts_of(handle):
    with open("/proc/self/mountinfo") as lines:
        return [fields[4] for fields in map(str.split, lines) if f"/disks/{handle}" in fields[3]]


def mount(handle, source, target):
    if target not in mounts_of(handle):
        subprocess.run(["mount", "--bind", source, target], check=True)


def unmount(handle, target):
    if target in mounts_of(handle):
        subprocess.run(["umount", target], check=True)


def is_attached(handle):
    return os.path.exists(f"switch/disks/{handle}@id-{NODE}")


def NodeGetInfo(request, context):
    limit = 8 if os.path.exists("switch/disks/slot-taken") else 9
    return {1: f"id-{NODE}", 2: limit, 3: {1: entries({"disks.example.com/rack": "one"})}}


def NodeGetCapabilities(request, context):
    return {1: [{1: {1: STAGE_UNSTAGE_VOLUME}}, {1: {1: EXPAND_VOLUME}}]}


def NodeStageVolume(request, context):
    handle, staging, capability = request.text(1), request.text(3), request.message(4)
    require(context, is_attached(handle), "a volume is attached before it is staged")
    require(context, request.pairs(2) == {"device": handle}, "the result of the attacher is passed on")
    require(context, request.pairs(5) == {"password": "open"}, "the secret is passed on")
    require(context, request.pairs(6) == {"made": "here"}, "the attributes are passed on")
    require(context, capability.message(2).texts(2) == ["noatime"], "the mount options are passed on")
    require(context, capability.message(3).number(1) == SINGLE_NODE_WRITER, "the access mode is passed on")
    require(context, os.path.isdir(staging), "the agent creates the staging folder")
    mount(handle, f"switch/disks/{handle}", staging)
    lose_first_answer(context, ("stage", handle))
    return {}


def NodePublishVolume(request, context):
    handle, source, target, attributes = request.text(1), request.text(3), request.text(4), request.pairs(8)
    if attributes["csi.storage.k8s.io/ephemeral"] == "true":
        require(context, not source, "an inline volume is not staged")
        source = f"switch/disks/{handle}"
        os.makedirs(source, exist_ok=True)
        with open(f"{source}/greeting", "w") as file:
            print(attributes["greeting"], attributes["csi.storage.k8s.io/pod.name"], *request.pairs(7).values(), file=file)
    else:
        require(context, source in mounts_of(handle), "a volume is staged before it is published")
    require(context, os.path.isdir(os.path.dirname(target)), "the agent creates the parent of the target")
    os.makedirs(target, exist_ok=True)
    mount(handle, source, target)
    return {}


def NodeUnpublishVolume(request, context):
    handle, target = request.text(1), request.text(2)
    unmount(handle, target)
    if os.path.isdir(target):
        os.rmdir(target)
    lose_first_answer(context, ("unpublish", handle))
    return {}


def NodeUnstageVolume(request, context):
    handle, staging = request.text(1), request.text(2)
    require(context, set(mounts_of(handle)) <= {staging}, "a volume is unpublished before it is unstaged")
    require(context, is_attached(handle), "a volume is unstaged before it is detached")
    unmount(handle, staging)
    return {}


def NodeExpandVolume(request, context):
    require(context, request.text(2) in mounts_of(request.text(1)), "a volume is published before it grows")
    note("sizes", request.message(3).number(1))
    return {}


def GetInfo(request, context):
    return {1: "CSIPlugin", 2: "disks.example.com", 3: SOCKET, 4: ["1.0.0"]}


def NotifyRegistrationStatus(request, context):
    require(context, request.number(1), f"the driver is registered: {request.text(2)}")
    return {}


calls = [function for name, function in dict(globals()).items() if name.startswith("Node")]
driver = serve(SOCKET, "csi.v1.Node", calls)
registry = f"{NODE}/pods/plugins_registry/disks.sock"
registrar = serve(registry, "pluginregistration.Registration", [GetInfo, NotifyRegistrationStatus])
driver.wait_for_termination()
