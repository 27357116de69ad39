"""Starts the clusters that are compared, and stops them again."""

import os
import subprocess
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from compare_api import Server

HERE = Path(__file__).resolve().parent
START_S = 300  # Kubernetes takes minutes on a busy machine.
STOP_S = 60  # Node agents remove their containers first.


class CannotRun(Exception):
    """A comparison has no result. The message says why."""


@contextmanager
def running(command: Sequence[str | Path], log: Path | None = None, **variables: str) -> Iterator[subprocess.Popen[bytes]]:
    """Runs a program until the block ends. Without a log, its output is shown."""
    output = log.open("ab") if log else None
    process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=output, stderr=output, env=os.environ | variables)
    try:
        yield process
    finally:
        process.terminate()
        try:
            process.wait(STOP_S)
        except subprocess.TimeoutExpired:
            process.kill()
            process.wait()
        if output:
            output.close()


@contextmanager
def cluster(command: Sequence[str | Path], directory: Path, is_ready: Callable[[], bool], **variables: str) -> Iterator[Path]:
    log, deadline = directory.with_suffix(".log"), time.monotonic() + START_S
    with running(command, log, **variables) as process:
        while not is_ready():
            if process.poll() is not None or time.monotonic() > deadline:
                raise CannotRun(f"{command[0]} did not start a cluster: see {log}")
            time.sleep(0.2)
        yield directory / "kubeconfig"
        if process.poll() is not None:
            raise CannotRun(f"{command[0]} ended during the comparison: see {log}")


@contextmanager
def kubernetes(directory: Path, **variables: str) -> Iterator[Path]:
    """Runs the control plane of Kubernetes, and yields its kubeconfig. The variables are those of kubernetes.sh."""
    with cluster([HERE / "kubernetes.sh", directory], directory, (directory / "ready").exists, **variables) as kubeconfig:
        yield kubeconfig


@contextmanager
def seaworthy(program: Path, directory: Path) -> Iterator[Path]:
    """Runs Seaworthy without nodes, and yields its kubeconfig."""

    def is_ready() -> bool:
        file = directory / "kubeconfig"
        return file.exists() and Server(str(file)).ask("GET", "/api/v1/namespaces/default/serviceaccounts/default").ok

    with cluster([program, "up", "--data-dir", directory, "--listen", "127.0.0.1:7443", "--hollow-nodes", "0"], directory, is_ready) as kubeconfig:
        yield kubeconfig
