"""Runs programs and waits for conditions."""

import subprocess
import time
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

BEGUN = time.monotonic()
HERE = Path(__file__).resolve().parent
MODULE = HERE.parents[2] / "cluster/cloud/terraform"
# Every request of the query protocol that the client can send.
CALLS = MODULE.parent / "tests/integration/calls.txt"


class CommandError(Exception):
    """A program's failure, with its output."""


def step(text: str) -> None:
    print(f"{time.monotonic() - BEGUN:4.0f} s  {text}", flush=True)


def run(*words: str | Path, stdin: str = "") -> str:
    done = subprocess.run(words, input=stdin, capture_output=True, text=True, timeout=1800, check=False)
    if done.returncode != 0:
        raise CommandError(f"{' '.join(map(str, words))}:\n{done.stdout[-8000:]}{done.stderr}")
    return done.stdout


def until[T](goal: str, condition: Callable[[], T | None], seconds: int = 240) -> T:
    """Returns the first true result of a condition, whose commands may fail meanwhile."""
    deadline, failure = time.monotonic() + seconds, None
    while time.monotonic() < deadline:
        try:
            if result := condition():
                return result
        except CommandError as error:
            failure = error
        time.sleep(2)
    raise TimeoutError(f"gave up waiting for {goal}; the logs are in {Path.cwd()}") from failure


class Process:
    """A background process that stops no later than `owner`."""

    def __init__(self, owner: ExitStack, name: str, *words: str) -> None:
        self.log = Path(f"{name}.log")
        with self.log.open("w") as log:
            self.child = subprocess.Popen(words, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        owner.callback(self.stop)

    def await_log(self, text: str) -> None:
        until(f"{text!r} in {self.log}", lambda: text in self.log.read_text())

    def stop(self) -> None:
        self.child.terminate()
        self.child.wait()
