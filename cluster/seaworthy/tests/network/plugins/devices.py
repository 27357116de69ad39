"""A device plug-in with two healthy devices and a broken one. Usage: devices.py NODE."""

import os
import sys
import threading
import time

import grpc
from wire import encode, entries, serve

FOLDER = os.path.abspath(f"{sys.argv[1]}/pods/device-plugins")


def GetDevicePluginOptions(request, context):
    return {1: True, 2: True}


def ListAndWatch(request, context):
    yield {1: entries({"a": "Healthy", "b": "Healthy", "c": "Unhealthy"})}
    ended = threading.Event()
    if context.add_callback(ended.set):
        ended.wait()


def GetPreferredAllocation(request, context):
    return {1: {1: max(request.message(1).texts(1))}}


def Allocate(request, context):
    [name] = request.message(1).texts(1)
    return {1: {1: entries({"WIDGET": name}), 3: {1: "/dev/widget", 2: "/dev/zero", 3: "r"}}}


def PreStartContainer(request, context):
    print("prepared", *request.texts(1), flush=True)
    return {}


def register(version):
    # Plug-ins in Go send the socket's path as the authority.
    with grpc.insecure_channel(f"unix:{FOLDER}/kubelet.sock", [("grpc.default_authority", f"{FOLDER}/kubelet.sock")]) as channel:
        call = channel.unary_unary("/v1beta1.Registration/Register", encode)
        call({1: version, 2: "widgets.sock", 3: "example.com/widget"}, timeout=60, wait_for_ready=True)


try:
    register("v0")
except grpc.RpcError as error:
    print(error.details(), flush=True)
while True:
    calls = [GetDevicePluginOptions, GetPreferredAllocation, Allocate, PreStartContainer]
    server = serve(f"{FOLDER}/widgets.sock", "v1beta1.DevicePlugin", calls, [ListAndWatch])
    register("v1beta1")
    # A new agent removes the socket.
    while os.path.exists(f"{FOLDER}/widgets.sock"):
        time.sleep(0.1)
    server.stop(None).wait()
