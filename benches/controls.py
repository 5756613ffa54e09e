"""Measures what the machine does to the p99 of quiet clients: controls.py DIRECTORY

Clients make 500 kube txns a second at one member. Other processes disturb them, at the system's
idle priority and on the same disk. They share nothing else with the member, so no rule of the
member can remove what they cost. `tenured` and `tenure-bench` must be on the PATH.
"""

import contextlib
import json
import mmap
import multiprocessing
import os
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from statistics import median
from typing import Any

ROUNDS = 3
IDLE = ["chrt", "--idle", "0"]

# Seconds in which the disturbance runs and stands still in turn. The machine's own noise lasts
# longer than a second, so it meets both alike.
ALTERNATING_SECONDS = 40

# The disturbance stops this long before a quiet second, so that its last writes end before it.
LEAD_SECONDS = 0.06

# The size of `--only join`, in the time that etcd's member takes.
COPY_BYTES = 10 << 30
COPY_SECONDS = 94
FILE_BYTES = 64 << 20
CHUNK_BYTES = 256 << 10


@contextlib.contextmanager
def running(command: list[str]) -> Iterator[subprocess.Popen[str]]:
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        try:
            yield process
        finally:
            process.kill()


@contextlib.contextmanager
def member(parent: str, priority: list[str]) -> Iterator[tuple[subprocess.Popen[str], str]]:
    """Yields the process and its address, once it serves."""
    with socket.create_server(("127.0.0.1", 0)) as free:
        address = f"127.0.0.1:{free.getsockname()[1]}"
    urls = [f"--{flag}-client-urls=http://{address}" for flag in ("listen", "advertise")]
    with tempfile.TemporaryDirectory(dir=parent) as data:
        with running([*priority, "tenured", f"--data-dir={data}", "--log-level=error", *urls]) as process:
            while not Path(data, "admin.sock").exists():
                if process.poll() is not None:
                    sys.exit("tenured did not start")
                time.sleep(0.1)
            yield process, address


@contextlib.contextmanager
def clients(priority: list[str], address: str, seconds: int, *load: str) -> Iterator[subprocess.Popen[str]]:
    """Yields the process once its clock has started."""
    options = ["--json", "--announce", "--warm-up=0", f"--duration={seconds}", f"--endpoints={address}"]
    with running([*priority, "tenure-bench", "run", *load, *options]) as process:
        assert process.stdout and process.stdout.readline(), "the clients did not start"
        yield process


def quiet_clients(address: str, seconds: int) -> contextlib.AbstractContextManager[subprocess.Popen[str]]:
    return clients([], address, seconds, "kube-txn", "--rate=500", "--keys=500")


def figures_of(process: subprocess.Popen[str]) -> Any:
    assert process.stdout
    return json.load(process.stdout)


def alternate(address: str, disturbers: list[subprocess.Popen[str]]) -> tuple[float, float]:
    """Returns the median p99 in µs of the seconds without the disturbers, and of those with them."""
    with quiet_clients(address, ALTERNATING_SECONDS) as quiet:
        began = time.monotonic()
        for second in range(ALTERNATING_SECONDS):
            runs = second % 2 == 1
            time.sleep(max(0.0, began + second - (0 if runs else LEAD_SECONDS) - time.monotonic()))
            for disturber in disturbers:
                disturber.send_signal(signal.SIGCONT if runs else signal.SIGSTOP)
        p99s_us = figures_of(quiet)["p99_us_by_second"]
    return median(p99s_us[0::2]), median(p99s_us[1::2])


def nothing(_parent: str, address: str) -> tuple[float, float]:
    return alternate(address, [])


def flood(parent: str, address: str) -> tuple[float, float]:
    """A second member takes as many puts as the idle processors allow."""
    with member(parent, IDLE) as (loud, loud_address):
        with clients(IDLE, loud_address, 2 * ALTERNATING_SECONDS, "put") as puts:
            p99s_us = alternate(address, [loud, puts])
            assert puts.stdin
            puts.stdin.close()
            rate = figures_of(puts)["operations"] / (ALTERNATING_SECONDS / 2)
            print(f"flood: {rate:.0f} puts a second while it runs")
            return p99s_us


def write_evenly(directory: str) -> None:
    """Writes files past the system's cache, which costs the least CPU and leaves a sync no work."""
    os.sched_setscheduler(0, os.SCHED_IDLE, os.sched_param(0))
    chunk = mmap.mmap(-1, CHUNK_BYTES)
    chunk.write(os.urandom(CHUNK_BYTES))
    due = time.monotonic()
    for number in range(COPY_BYTES // FILE_BYTES):
        file = os.open(f"{directory}/{number}", os.O_WRONLY | os.O_CREAT | os.O_DIRECT)
        for _ in range(FILE_BYTES // CHUNK_BYTES):
            os.write(file, chunk)
            due += COPY_SECONDS * CHUNK_BYTES / COPY_BYTES
            time.sleep(max(0.0, due - time.monotonic()))
        os.fsync(file)
        os.close(file)


def copy(parent: str, address: str) -> tuple[float, float]:
    """Returns the p99 before and meanwhile, as `--only join` measures them."""
    with quiet_clients(address, 10) as quiet:
        before_us = figures_of(quiet)["latency"]["p99_us"]
    with tempfile.TemporaryDirectory(dir=parent) as directory, quiet_clients(address, COPY_SECONDS) as quiet:
        writer = multiprocessing.Process(target=write_evenly, args=(directory,))
        writer.start()
        writer.join()
        assert writer.exitcode == 0, "the files were not written"
        return before_us, figures_of(quiet)["latency"]["p99_us"]


def main(parent: str) -> None:
    with member(parent, []) as (_, address):
        for _round in range(ROUNDS):
            for control in (nothing, flood, copy):
                without_us, with_us = control(parent, address)
                ratio = with_us / without_us
                print(f"{control.__name__}: p99 {without_us:.0f} µs, then {with_us:.0f} µs: × {ratio:.2f}", flush=True)
                os.sync()


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    main(sys.argv[1])
