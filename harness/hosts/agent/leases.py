"""Faults as leases. The host's state follows from the set of current leases, so they can overlap in any way."""

from __future__ import annotations

import errno
import os
import signal
import time
from typing import Any, NamedTuple

import facts
import system
from channel import Message, Outbox
from journal import QDISC, Journal, remove_qdisc, set_clock, set_table
from programs import Process
from slowness import SlowSyncs, Starvation, has_file_in

# Interval at which faults are reapplied, to cover restarted processes and freed disk space.
RENEW_NS = 50_000_000
IDLE_NS = 1_000_000_000
# The smallest change of the wall clock that is reported.
STEP_NS = 1_000_000
# These daemons would undo a clock step. The kernel truncates names to 15 characters.
TIME_DAEMONS = ("chronyd", "ntpd", "systemd-timesyn")
BLOCK_BYTES = 4096
LOG_FAULTS = ("closed_log", "stalled_log")


class Lease(NamedTuple):
    kind: str
    fault: Any
    from_ns: int
    until_ns: int


def nanoseconds(duration: Message) -> int:
    return int(duration["secs"] * 1_000_000_000 + duration["nanos"])


def wall_offset_ns() -> int:
    """Returns the wall clock minus the monotonic clock, from a reading that was not interrupted."""
    readings = [(time.monotonic_ns(), time.time_ns(), time.monotonic_ns()) for _ in range(5)]
    before, wall, after = min(readings, key=lambda it: it[2] - it[0])
    return wall - (before + after) // 2


class Leases:
    def __init__(self, setup: Message, journal: Journal, outbox: Outbox, processes: dict[str, Process]) -> None:
        self.setup, self.journal, self.outbox, self.processes = setup, journal, outbox, processes
        self.current: dict[int, Lease] = {}
        self.rules: list[str] = []
        self.delays: dict[str, tuple[int, int]] = {}
        self.paused: set[int] = set()
        self.time_daemons: set[int] = set()
        self.ballast: int | None = None
        # By lease and process ID.
        self.slowed: dict[tuple[int, int], SlowSyncs | Starvation] = {}
        self.step_ns = self.true_offset_ns = self.reported_offset_ns = 0

    def require_own_kernel(self) -> None:
        """Repeats the testbed's check, because a name may resolve to another machine on the next connection."""
        if not (self.setup["own_kernel"] and facts.whole_machine() and system.boot_id() != self.setup["testbed_boot_id"]):
            raise OSError("the host has no kernel of its own")

    def grant(self, number: int, kind: str, fault: Any, duration_ns: int) -> None:
        if kind == "clock":
            self.require_own_kernel()
            self.time_daemons = {pid for pid, name in system.processes("comm") if name in TIME_DAEMONS}
        now_ns = time.monotonic_ns()
        self.current[number] = Lease(kind, fault, now_ns, now_ns + duration_ns)
        try:
            self.apply()
        except Exception:
            del self.current[number]
            raise
        self.outbox.send("injected", lease=number)

    def end(self, numbers: list[int]) -> None:
        ended = [number for number in numbers if self.current.pop(number, None)]
        self.apply()
        for number in ended:
            self.outbox.send("healed", lease=number)

    def expire(self) -> float:
        """Ends the leases that are over, renews the others, and returns the seconds until the next call."""
        self.end([number for number, lease in self.current.items() if lease.until_ns <= time.monotonic_ns()])
        waits = [min(RENEW_NS, lease.until_ns - time.monotonic_ns()) for lease in self.current.values()]
        return max(0, min(waits, default=IDLE_NS)) / 1e9

    def faults(self, kind: str) -> list[Any]:
        return [lease.fault for lease in self.current.values() if lease.kind == kind]

    def apply(self) -> None:
        self.filter_packets()
        self.delay_packets()
        self.fill_disk()
        for name, process in self.processes.items():
            process.log_fault = next((kind for kind in LOG_FAULTS if name in self.faults(kind)), None)
        # Time daemons are paused before a step, and resumed after it is undone.
        if not self.faults("clock"):
            self.step_clock()
        self.end_processes()
        self.pause_processes()
        self.slow_processes()
        self.step_clock()

    def filter_packets(self) -> None:
        rules = []
        for fault in self.faults("cut") + self.faults("loss"):
            permille = fault.get("permille", 1000)
            verdict = f"numgen random mod 1000 < {permille} drop" if permille < 1000 else "drop"
            for peer in (self.setup["peers"][name] for name in fault["from"]):
                rules.append(f"ip saddr {peer['address']} {verdict}")
                # Packets of pods come either through a tunnel from the peer's address, or directly from its interface.
                if peer["mac"]:
                    rules.append(f"ether saddr {peer['mac']} ip saddr != {peer['address']} {verdict}")
        if rules != self.rules:
            # Both directions, because one host may be the jump host of another.
            control = [f"tcp {end} {port} accept" for port in self.setup["ssh_ports"] for end in ("sport", "dport")]
            self.journal.record(table=True)
            set_table(rules and ["iif lo accept", *control, *rules])
            self.rules = rules

    def delay_packets(self) -> None:
        delays: dict[str, tuple[int, int]] = {}
        for fault in self.faults("delay"):
            for name in fault["to"]:
                delay_us, jitter_us = delays.get(name, (0, 0))
                delays[name] = (delay_us + nanoseconds(fault["delay"]) // 1000, jitter_us + nanoseconds(fault["jitter"]) // 1000)
        if delays == self.delays:
            return
        device = facts.interface(self.setup["peers"][self.setup["name"]]["address"])["ifname"]
        self.journal.record(qdisc=device)
        self.delays = delays
        remove_qdisc(device)
        if delays:
            system.run("tc", "-batch", "-", text="\n".join(self.qdisc_commands(device)) + "\n")

    def qdisc_commands(self, device: str) -> list[str]:
        """Gives each delayed peer a class. HTB sends packets of class 0, or without one, at once."""
        commands = [f"qdisc add dev {device} root handle {QDISC} htb"]
        match = f"filter add dev {device} parent {QDISC} protocol ip prio 1 u32 match"
        commands += [f"{match} ip {end} {port} 0xffff flowid {QDISC}0" for port in self.setup["ssh_ports"] for end in ("sport", "dport")]
        for number, (name, (delay_us, jitter_us)) in enumerate(self.delays.items(), 1):
            peer, flow = self.setup["peers"][name], f"{QDISC}{number:x}"
            commands += [
                f"class add dev {device} parent {QDISC} classid {flow} htb rate 10gbit quantum 65536",
                # The jitter of netem goes both ways.
                f"qdisc add dev {device} parent {flow} netem limit 100000 delay {delay_us + jitter_us // 2}us {jitter_us // 2}us",
                f"{match} ip dst {peer['address']}/32 flowid {flow}",
            ]
            if peer["mac"]:
                commands.append(f"{match} ether dst {peer['mac']} flowid {flow}")
        return commands

    def fill_disk(self) -> None:
        """Fills the disk with an unnamed file, which disappears when this process exits or the host reboots."""
        if not self.faults("full_disk"):
            if self.ballast is not None:
                os.close(self.ballast)
                self.ballast = None
            return
        if self.ballast is None:
            disk = self.journal.directory / "disk"
            if not disk.is_mount():
                raise OSError(f"{disk} is not a file system of its own")
            self.ballast = os.open(disk, os.O_TMPFILE | os.O_WRONLY, 0o600)
        free = os.fstatvfs(self.ballast)
        size = max(BLOCK_BYTES, free.f_bavail * free.f_frsize)
        while size >= BLOCK_BYTES:
            try:
                os.posix_fallocate(self.ballast, os.fstat(self.ballast).st_size, size)
            except OSError as error:
                if error.errno != errno.ENOSPC:
                    raise
                size //= 2

    def step_clock(self) -> None:
        step_ns = 0
        for lease in (lease for lease in self.current.values() if lease.kind == "clock"):
            every = lease.fault["every"]
            if not every or (time.monotonic_ns() - lease.from_ns) // max(RENEW_NS, nanoseconds(every)) % 2 == 0:
                step_ns += lease.fault["offset_ns"]
        if step_ns != self.step_ns:
            # Read once, so that the errors of many steps do not add up.
            self.true_offset_ns = self.true_offset_ns or wall_offset_ns()
            self.journal.record(clock_ns=self.true_offset_ns)
            set_clock(self.true_offset_ns + step_ns)
            self.step_ns = step_ns
        offset_ns = wall_offset_ns()
        if abs(offset_ns - self.reported_offset_ns) > STEP_NS:
            self.reported_offset_ns = offset_ns
            self.outbox.send("clock", offset_ns=offset_ns)

    def end_processes(self) -> None:
        for pid in self.with_argument("kill"):
            system.send_signal(pid, signal.SIGKILL)
        for name, process in self.processes.items():
            killed = {"process": name} in self.faults("kill")
            if killed or name in self.faults("stop"):
                process.start_pending |= process.pid() is not None
                process.signal(signal.SIGKILL if killed else signal.SIGTERM)
            else:
                process.start_if_pending()

    def pause_processes(self) -> None:
        own = {pid for name, process in self.processes.items() if {"process": name} in self.faults("pause") and (pid := process.pid())}
        others = self.with_argument("pause") | (self.time_daemons if self.faults("clock") else set())
        if own | others == self.paused:
            return
        for pid in self.paused - own - others:
            system.send_signal(pid, signal.SIGCONT)
        self.journal.record(paused=sorted(own | others))
        self.paused = own | others
        for pid in self.paused:
            system.send_signal(pid, signal.SIGSTOP)

    def slow_processes(self) -> None:
        pids = [pid for process in self.processes.values() if (pid := process.pid())]
        for number, pid in list(self.slowed):
            if number not in self.current or pid not in pids:
                self.slowed.pop((number, pid)).end()
        for number, lease in self.current.items():
            for pid in (pid for pid in pids if (number, pid) not in self.slowed):
                if lease.kind == "starve":
                    self.slowed[number, pid] = Starvation(pid, lease.fault["permille"])
                elif lease.kind == "slow_syncs" and has_file_in(pid, self.journal.directory / "disk"):
                    self.slowed[number, pid] = SlowSyncs(pid, nanoseconds(lease.fault["delay"]) // 1000)

    def with_argument(self, kind: str) -> set[int]:
        arguments = {victim["with_argument"] for victim in self.faults(kind) if "with_argument" in victim}
        return {pid for pid, line in system.processes("cmdline") if arguments & set(line.split("\0"))} if arguments else set()
