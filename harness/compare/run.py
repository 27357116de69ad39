"""Runs one part of `cargo compare` on fresh clusters. That command checks the arguments, and gives this script a network of its own."""

import argparse
import os
import signal
import subprocess
import sys
import tempfile
from pathlib import Path

from clusters import HERE, CannotRun, kubernetes, running, seaworthy
from stand_in import POD_RANGE, StandIn

# Kubernetes refuses endpoints in 127.0.0.0/8, so the loopback interface also gets this address for documentation (RFC 5737).
ADDRESS = "192.0.2.1"


def script(name: str, *arguments: str | Path) -> int:
    with running([sys.executable, HERE / name, *arguments]) as process:
        return process.wait()


def on_both(options: argparse.Namespace, out: Path, name: str, *arguments: str) -> int:
    with seaworthy(options.program, out / "seaworthy") as ours, kubernetes(out / "kubernetes") as theirs:
        print("A is Kubernetes, B is Seaworthy.")
        return script(name, theirs, ours, f"--focus={options.focus}", *arguments)


def api(options: argparse.Namespace, out: Path) -> int:
    return on_both(options, out, "compare_api.py", f"--seed={options.seed}", f"--count={options.count}")


def stories(options: argparse.Namespace, out: Path) -> int:
    return on_both(options, out, "compare_behaviour.py")


def pods(options: argparse.Namespace, out: Path) -> int:
    return script("compare_pods.py", "--program", options.program, "--out", out, f"--focus={options.focus}")


def conformance(options: argparse.Namespace, out: Path) -> int:
    tests = [options.program, f"--focus={options.focus}"]
    if subprocess.run([*tests, "--list"], stdout=subprocess.DEVNULL, check=False).returncode:
        return 2
    for address in (ADDRESS, POD_RANGE):
        subprocess.run(["ip", "address", "add", address, "dev", "lo"], check=True)
    os.environ["KUBECACHEDIR"] = str(out / "cache")
    with kubernetes(out / "kubernetes", API_ADDRESS=ADDRESS) as kubeconfig:
        StandIn(str(kubeconfig)).start()
        with running([*tests, "--kubeconfig", kubeconfig, "--no-containers"]) as process:
            return process.wait()


PARTS = {"api": api, "stories": stories, "pods": pods, "conformance": conformance}


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("part", choices=PARTS)
    parser.add_argument("program", type=Path, help="the program under test: seaworthy, or conformance")
    parser.add_argument("out", type=Path)
    for name in ("seed", "count", "focus"):
        parser.add_argument(f"--{name}", required=True)
    options = parser.parse_args()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    os.environ["PATH"] = f"{os.environ['KUBERNETES_PROGRAMS']}/bin:{os.environ['PATH']}"
    os.environ["NO_PROXY"] = os.environ["no_proxy"] = "*"
    try:
        # Webhooks, APIServices and probes make a cluster connect to the addresses that objects name.
        if len(subprocess.check_output(["ip", "-oneline", "link", "show", "up"]).splitlines()) != 1:
            raise CannotRun("this network has more than loopback; use `cargo compare`")
        options.out.mkdir(parents=True, exist_ok=True)
        out = Path(tempfile.mkdtemp(prefix=f"{options.part}-", dir=options.out.resolve()))
        print(f"Data and logs are in {out}.")
        return PARTS[options.part](options, out)
    except (CannotRun, OSError, subprocess.CalledProcessError, KeyboardInterrupt) as error:
        print(f"error: {str(error) or 'interrupted'}", file=sys.stderr)
        return 2


if __name__ == "__main__":
    sys.exit(main())
