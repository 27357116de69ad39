#!/usr/bin/env python3
"""Runs the same pods under the kubelet and under Seaworthy's agent, and compares the results. pods/README.md has the details."""

import argparse
import hashlib
import io
import json
import os
import platform
import re
import shutil
import signal
import subprocess
import sys
import tarfile
import tempfile
from pathlib import Path

PODS = Path(__file__).resolve().with_name("pods")
DIFFERENCES = PODS.parents[3] / "workloads/differences.txt"
NEEDED = ("busybox", "containerd", "ctr", "ip", "kubelet", "runc", "unshare")
IMAGES: dict[str, dict[str, object]] = {
    "shell:1": {"Cmd": ["sh"]},
    "shell:2": {"Cmd": ["sh", "-e"]},
    "pause:1": {"Cmd": ["sleep", "1000000"]},
    "app:1": {"Entrypoint": ["echo", "entrypoint"], "Cmd": ["cmd"], "User": "app", "WorkingDir": "/tmp", "StopSignal": "SIGUSR1"},
}

Recording = dict[str, list[str]]  # the facts of each pod


def archive(files: dict[str, bytes | str | None]) -> bytes:
    """Packs files. A string is the target of a link, and None is a directory."""
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w") as tar:
        for name, content in files.items():
            entry = tarfile.TarInfo(name)
            entry.mode = 0o755
            if isinstance(content, bytes):
                entry.size = len(content)
            elif content:
                entry.type, entry.linkname = tarfile.SYMTYPE, content
            else:
                entry.type, entry.mode = tarfile.DIRTYPE, 0o1777
            tar.addfile(entry, io.BytesIO(content) if isinstance(content, bytes) else None)
    return packed.getvalue()


def images() -> bytes:
    """Builds the images from this machine's static busybox, in the format of `docker save`."""
    programs = subprocess.check_output(["busybox", "--list"], text=True).split()
    layer = archive({
        **dict.fromkeys(("bin", "etc", "tmp")),
        **{f"bin/{name}": "busybox" for name in programs},
        "bin/busybox": Path(shutil.which("busybox") or "").read_bytes(),
        "etc/passwd": b"root:x:0:0::/root:/bin/sh\napp:x:1000:1000::/tmp:/bin/sh\n",
        "etc/group": b"root:x:0:\napp:x:1000:\nextra:x:50:app\n",
    })
    common = {
        "architecture": "arm64" if platform.machine() == "aarch64" else "amd64",
        "os": "linux",
        "rootfs": {"type": "layers", "diff_ids": [f"sha256:{hashlib.sha256(layer).hexdigest()}"]},
    }
    configs = {tag: json.dumps(common | {"config": config | {"Env": ["PATH=/bin"]}}).encode() for tag, config in IMAGES.items()}
    manifest = [{"Config": tag, "RepoTags": [f"images.test/{tag}"], "Layers": ["layer.tar"]} for tag in IMAGES]
    return archive({**configs, "layer.tar": layer, "manifest.json": json.dumps(manifest).encode()})


def record(program: str, file: Path, focus: str) -> None:
    """Runs the pods on a new cluster, and writes their facts to a file."""
    namespaces = ["unshare", "--net", "--mount", "--uts", "--ipc", "--pid", "--kill-child", "--mount-proc"]
    with tempfile.TemporaryDirectory(prefix="pods-", ignore_cleanup_errors=True) as scratch:
        Path(scratch, "images.tar").write_bytes(images())
        play = [sys.executable, str(PODS / "play.py"), str(file), focus]
        environment = {name: value for name, value in os.environ.items() if not name.lower().endswith("_proxy")}
        subprocess.run([*namespaces, str(PODS / "node.sh"), program, scratch, str(file.parent), *play], env=environment, check=True)


def compare(theirs: Recording, ours: Recording) -> int:
    """Prints the differences that are not listed, and returns the number of pods that have any."""
    listed = re.findall(r"^ *> pods \| (.+?) \| (.+?) \| ", DIFFERENCES.read_text(encoding="utf-8"), re.MULTILINE)
    same = differing = 0
    for pod, facts in ours.items():
        expected = theirs.get(pod, [])
        # A case that fails under both agents has compared nothing.
        lines = [f"- {fact}" for fact in expected if fact not in facts or fact.startswith("failed")]
        lines += [f"+ {fact}" for fact in facts if fact not in expected]
        patterns = [pattern for names, pattern in listed if re.fullmatch(names, pod)]
        unlisted = [line for line in lines if not any(re.search(pattern, line) for pattern in patterns)]
        same += not lines
        if unlisted:
            differing += 1
            print(pod, *sorted(unlisted, key=lambda line: line[2:]), sep="\n  ")
    print(f"{len(ours)} pods: {same} the same, {len(ours) - same - differing} with listed differences, {differing} with others")
    return differing


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--program", type=Path, required=True, help="the program seaworthy")
    parser.add_argument("--out", type=Path, required=True, help="empty directory for facts and logs")
    parser.add_argument("--focus", default="", help="run only the pods whose names contain this text; separate several by commas")
    parser.add_argument("--recorded", type=Path, help="kubernetes.json of an earlier run on this machine, instead of running the kubelet")
    arguments = parser.parse_args()
    out = arguments.out.resolve()
    if missing := [it for it in (*NEEDED, str(arguments.program.resolve())) if not shutil.which(it)]:
        parser.error(f"cannot find {', '.join(missing)}; {PODS / 'README.md'} lists the requirements")
    if os.geteuid() != 0:
        parser.error("real containers need root")
    if out.exists() and any(out.iterdir()):
        parser.error(f"{out} is not empty; name another directory")
    out.mkdir(parents=True, exist_ok=True)
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        if not arguments.recorded:
            record("kubernetes", out / "kubernetes.json", arguments.focus)
        theirs = json.loads((arguments.recorded or out / "kubernetes.json").read_text())
        record(str(arguments.program.resolve()), out / "seaworthy.json", arguments.focus)
    except (subprocess.CalledProcessError, KeyboardInterrupt):
        print(f"the pods did not run to their end; the logs are in {out}", file=sys.stderr)
        return 2
    print("- only under the kubelet, + only under Seaworthy")
    return 1 if compare(theirs, json.loads((out / "seaworthy.json").read_text())) else 0


if __name__ == "__main__":
    sys.exit(main())
