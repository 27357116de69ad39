"""Compares our gRPC messages, which are declared in Rust, with upstream's .proto files: names, numbers and types.

It uses the versions of CRI, CSI, etcd and containerd that a release of Kubernetes requires, and needs a Go module proxy.
Our messages may lack fields. Values that Rust passes as bare numbers, and the names of methods, are not compared.
"""

import argparse
import pathlib
import re
import sys
from collections.abc import Iterator
from typing import NamedTuple

import modules

ROOT = pathlib.Path(__file__).resolve().parents[3]
CRI = "k8s.io/cri-api:pkg/apis/runtime/v1/api.proto"
CONTAINERD = "github.com/containerd/containerd/api:"
ETCD = "go.etcd.io/etcd/api/v3:"


class Protocol(NamedTuple):
    ours: str
    """A pattern for our files."""
    upstream: list[str]
    """Its definitions, as `module:file`. If two define a name, the first counts."""
    names: dict[str, str]
    """Upstream's names for our types and fields, where they differ by more than case. Several are separated by `|`."""


PROTOCOLS = [
    Protocol(
        "cluster/node/cri/src/proto/*.rs",
        [
            CRI,
            *(CONTAINERD + file for file in ["services/events/v1/events.proto", "services/tasks/v1/tasks.proto"]),
            *(CONTAINERD + file for file in ["types/event.proto", "events/task.proto"]),
        ],
        {
            "ContainerStates": "ListContainersResponse",
            "ContainerStateOnly": "Container",
            "SandboxStates": "ListPodSandboxResponse",
            "SandboxStateOnly": "PodSandbox",
            "StreamingResponse": "ExecResponse|AttachResponse|PortForwardResponse",
            "ImageRequest": "ImageStatusRequest|RemoveImageRequest",
            "supplemental_groups_policy": "features",
        },
    ),
    Protocol(
        "cluster/node/plugins/src/csi.rs",
        ["github.com/container-storage-interface/spec:csi.proto"],
        {
            "NodeInfo": "NodeGetInfoResponse",
            "CapabilityList": "NodeGetCapabilitiesResponse",
            "Capability": "NodeServiceCapability",
            "Stage": "NodeStageVolumeRequest",
            "Publish": "NodePublishVolumeRequest",
            "Undo": "NodeUnstageVolumeRequest|NodeUnpublishVolumeRequest",
            "Expand": "NodeExpandVolumeRequest",
            "capability": "volume_capability",
            "context": "volume_context",
            "flags": "mount_flags",
            "group": "volume_mount_group",
            "handle": "volume_id",
            "max_volumes": "max_volumes_per_node",
            "mode": "access_mode",
            "path": "staging_target_path|target_path",
            "required_bytes": "capacity_range",
            "staging": "staging_target_path",
            "target": "target_path|volume_path",
            "topology": "accessible_topology",
        },
    ),
    Protocol(
        "cluster/node/plugins/src/devices.rs",
        ["k8s.io/kubelet:pkg/apis/deviceplugin/v1beta1/api.proto"],
        {
            "Options": "DevicePluginOptions",
            "DeviceList": "ListAndWatchResponse",
            "Ids": "ContainerAllocateRequest|ContainerPreferredAllocationResponse|PreStartContainerRequest",
            "OneContainer": "AllocateRequest|PreferredAllocationResponse",
            "PreferenceRequest": "PreferredAllocationRequest",
            "ContainerChoice": "ContainerPreferredAllocationRequest",
            "ContainerAllocation": "ContainerAllocateResponse",
            "available": "available_deviceIDs",
            "choice": "container_requests",
            "container": "container_requests|container_responses",
            "count": "allocation_size",
            "env": "envs",
            "has_preferences": "get_preferred_allocation_available",
            "ids": "devices_ids|deviceIDs",
            "needs_pre_start": "pre_start_required",
            "required": "must_include_deviceIDs",
            "resource": "resource_name",
        },
    ),
    Protocol("cluster/node/plugins/src/registry.rs", ["k8s.io/kubelet:pkg/apis/pluginregistration/v1/api.proto"], {"kind": "type"}),
    Protocol(
        "cluster/store/etcd/src/remote/messages.rs",
        [ETCD + "etcdserverpb/rpc.proto", ETCD + "mvccpb/kv.proto"],
        {
            "LeaseResponse": "LeaseGrantResponse",
            "create": "create_request",
            "delete_range": "request_delete_range",
            "is_delete": "type",
            "progress": "progress_request",
            "put": "request_put",
            "range": "request_range",
        },
    ),
]
# Lists of which we send and expect exactly one item, which has the encoding of a single field.
LISTS_OF_ONE = {"container_requests", "container_responses"}
# The one definition from protobuf itself that we use.
ANY = "message Any { string type_url = 1; bytes value = 2; }"
RUST_SCALARS = {"i32": "int32", "i64": "int64", "u32": "uint32", "u64": "uint64", "bool": "bool", "String": "string"}


class Field(NamedTuple):
    """A field of a message, or a value of an enumeration, whose type is `enum`."""

    name: str
    type: str
    is_repeated: bool = False


Types = dict[str, dict[int, Field]]


def main() -> None:
    minor = re.findall(r"MINOR: u8 = (\d+)", (ROOT / "cluster/api/src/release.rs").read_text())[0]
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("release", nargs="?", default=f"1.{minor}.0", help="release of Kubernetes (default: %(default)s)")
    parser.add_argument("--cache", type=pathlib.Path, default=ROOT / "target/kubernetes", help="directory for the sources")
    options = parser.parse_args()
    if not re.fullmatch(r"1\.\d+\.\d+(-[\w.]+)?", options.release):
        parser.error(f"{options.release!r} is not a release of Kubernetes; write it as 1.37.2")
    wrong = 0
    for protocol in PROTOCOLS:
        try:
            texts = [fetch(source, options.release, options.cache) for source in protocol.upstream]
        except (modules.Unavailable, OSError) as error:
            sys.exit(f"error: {error}")
        upstream = {name: fields for text in [ANY, *reversed(texts)] for name, fields in read_proto(text).items()}
        ours = read_rust("".join(file.read_text() for file in sorted(ROOT.glob(protocol.ours))))
        found = list(differences(ours, upstream, protocol.names)) if ours else ["no messages; update PROTOCOLS"]
        print(f"{protocol.ours}: {len(ours)} types, {sum(map(len, ours.values()))} fields, {len(found)} differences")
        for difference in found:
            print(f"  {difference}")
        wrong += len(found)
    if wrong:
        sys.exit("error: correct the Rust declarations, or add names that differ on purpose to PROTOCOLS")


def fetch(source: str, release: str, cache: pathlib.Path) -> str:
    """Returns the text of `module:file`, in the version that the release requires."""
    module, file = source.split(":")
    sources = cache / release
    modules.download("k8s.io/kubernetes", f"v{release}", sources / "kubernetes")
    required = re.search(rf"\s{re.escape(module)} (v\S+)", (sources / "kubernetes/go.mod").read_text())
    if not required:
        raise modules.Unavailable(f"Kubernetes {release} does not require {module}; update PROTOCOLS")
    # Kubernetes' own modules are listed without a version.
    version = f"v0{release.removeprefix('1')}" if required[1] == "v0.0.0" else required[1]
    directory = sources / re.sub(r"\W", "-", module)
    modules.download(module, version, directory)
    return (directory / file).read_text()


def read_proto(text: str) -> Types:
    """Returns messages and enumerations by their innermost names. A top-level one hides a nested one."""
    text = re.sub(r'//[^\n]*|/\*.*?\*/|"[^"\n]*"', "", text, flags=re.S)
    types: Types = {}
    scopes: list[dict[int, Field]] = []
    for statement, end in re.findall(r"([^{};]*)([{};])", text):
        words = re.sub(r"map\s*<(\w+),\s*(\w+)>", r"map<\1,\2>", statement).replace("=", " = ").split()
        if end == "}":
            scopes.pop()
        elif end == "{":
            scopes.append(scopes[-1] if words[:1] == ["oneof"] else {})
            if words[:1] in (["message"], ["enum"]) and (len(scopes) == 1 or words[1] not in types):
                types[words[1]] = scopes[-1]
        elif scopes and "=" in words and words[0] != "option":
            *kind, name = words[: words.index("=")]
            number = int(words[words.index("=") + 1].partition("[")[0])
            scopes[-1][number] = Field(name, kind[-1].rpartition(".")[2] if kind else "enum", "repeated" in kind)
    return types


def read_rust(text: str) -> Types:
    """Returns the types that derive prost's traits."""
    types: Types = {}
    for name, body in re.findall(r"derive\([^)]*(?:Message|Enumeration)\)\][^{]*?(?:struct|enum) (\w+) \{(.*?)\n\}", text, flags=re.S):
        fields = {int(number): Field(value, "enum") for value, number in re.findall(r"(\w+) = (\d+),", body)}
        attributes = re.findall(r'#\[prost\((\w+)(?: = "([^"]*)")?(.*?)tag = "(\d+)"\)\]\s*(?:pub\S* )?(?:r#)?(\w+): (.*),', body)
        for kind, argument, labels, number, field, rust_type in attributes:
            inner = re.sub(r"\w+<|>|\w+::", "", rust_type)
            detailed = {"message": f"message {inner}", "enumeration": argument, "btree_map": f"map<{argument.replace(' ', '')}>"}
            fields[int(number)] = Field(field, detailed.get(kind, kind), "repeated" in labels)
        types[name] = fields
    if sum(field.type != "enum" for fields in types.values() for field in fields.values()) != text.count('tag = "'):
        sys.exit("error: some prost attributes cannot be read, or share a number; update read_rust")
    return types


def differences(ours: Types, upstream: Types, names: dict[str, str]) -> Iterator[str]:
    """Yields a sentence for each of our types and fields that upstream does not define alike."""

    def is_named(our: str, their: str) -> bool:
        return plain(their) in map(plain, [our, *names.get(our, "").split("|")])

    def has_type(our: str, their: str) -> bool:
        values = upstream.get(their, {})
        is_enum = any(value.type == "enum" for value in values.values())
        kind, _, inner = our.partition(" ")
        if kind != "message":
            return is_named(our, their) or (is_enum and (our == "int32" or (our == "bool" and set(values) == {0, 1})))
        # prost encodes a bare value like a message that has it in field 1.
        if inner in RUST_SCALARS:
            return 1 in values and has_type(RUST_SCALARS[inner], values[1].type)
        return their in upstream and not is_enum and (inner == "()" or is_named(inner, their))

    for name, fields in ours.items():
        originals = [their for their in upstream if is_named(name, their) and (name not in names or their in names[name].split("|"))]
        if len(originals) != len(names.get(name, name).split("|")):
            yield f"{name}: upstream does not define {names.get(name, name)}"
        for original, (number, our) in ((original, field) for original in originals for field in fields.items()):
            their = upstream[original].get(number)
            if their is None:
                fits = False
            elif our.type == "enum":
                # Upstream's values have a prefix or suffix, as in CONTAINER_CREATED_EVENT.
                fits = their.type == "enum" and has_words(their.name, our.name)
            else:
                is_as_many = our.is_repeated == their.is_repeated or their.name in LISTS_OF_ONE
                fits = is_named(our.name, their.name) and has_type(our.type, their.type) and is_as_many
            if not fits:
                yield f"{name} {number}: we have {show(our)}, and {original} has {show(their) if their else 'nothing'}"


def plain(name: str) -> str:
    return name.replace("_", "").lower()


def has_words(name: str, part: str) -> bool:
    """Returns whether consecutive words of a name such as `SANDBOX_NOTREADY` spell `part`."""
    words = name.split("_")
    return any(plain("".join(words[start:end])) == plain(part) for end in range(len(words) + 1) for start in range(end))


def show(field: Field) -> str:
    return f"`{'repeated ' * field.is_repeated}{field.type} {field.name}`"


if __name__ == "__main__":
    main()
