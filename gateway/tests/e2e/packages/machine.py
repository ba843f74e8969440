"""Boots systemd in a directory, with its own processes, mounts and cgroups and the caller's network."""

import os
import shutil
import signal
import subprocess
import tarfile
import time
from collections.abc import Callable
from pathlib import Path
from types import TracebackType
from typing import Self, TypeVar

T = TypeVar("T")

PATIENCE = 60  # seconds

# The setup that a container engine does before it starts PID 1. $1 is the machine's directory.
BOOT = """
set -e
mount --bind "$1" "$1"
cd "$1"
mount -t proc proc proc
mount -t sysfs sysfs sys
mount -t cgroup2 cgroup2 sys/fs/cgroup
mount -t tmpfs tmpfs run
mount -t tmpfs -o mode=755 tmpfs dev
for device in null zero full random urandom; do
  touch dev/$device
  mount --bind /dev/$device dev/$device
done
mkdir dev/pts dev/shm
mount -t devpts -o newinstance,ptmxmode=666 devpts dev/pts
ln -s pts/ptmx dev/ptmx
ln -s /proc/self/fd dev/fd
pivot_root . mnt
umount --lazy /mnt
exec env -i container=test PATH=/usr/sbin:/usr/bin /lib/systemd/systemd --unit=multi-user.target
"""


class Machine:
    """A machine that runs for the duration of a `with` block."""

    def __init__(self, root: Path, folder: Path) -> None:
        self.root = folder
        with tarfile.open(root) as files:
            extract_root(files, folder)
        mounts = [line.split() for line in Path("/proc/mounts").read_text().splitlines()]
        above = next(mount[1] for mount in mounts if mount[2] == "cgroup2")
        self.group = Path(above) / f"corten-{folder.name}-{os.getpid()}"

    def __enter__(self) -> Self:
        self.group.mkdir()
        enter = f'echo $$ >"{self.group}/cgroup.procs"; exec "$@"'
        apart = ["unshare", "--mount", "--pid", "--uts", "--ipc", "--cgroup", "--fork"]
        command = ["sh", "-c", enter, "_", *apart, "sh", "-c", BOOT, "_", str(self.root)]
        self.running = subprocess.Popen(command)
        self.first = until("the machine starts", self.find)
        until("systemd answers", lambda: self.ask("systemctl", "is-system-running") in {"running", "degraded"})
        return self

    def find(self) -> int | None:
        """Returns the ID of the machine's first process, once that is systemd."""
        first = child(self.running)
        is_up = first and Path(f"/proc/{first}/comm").read_text().strip() == "systemd"
        return first if is_up else None

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if error:
            print(self.ask("journalctl", "--no-pager", "--lines=40", "--unit=corten"))
        end(self.running)
        until("its processes end", lambda: "populated 0" in (self.group / "cgroup.events").read_text())
        for group in sorted(self.group.rglob("*/"), reverse=True):
            group.rmdir()
        self.group.rmdir()
        shutil.rmtree(self.root)

    def enter(self, *command: str) -> subprocess.CompletedProcess[str]:
        into = ["nsenter", f"--target={self.first}", "--mount", "--pid", "--uts", "--ipc", "--cgroup", "--root", "--wd"]
        return subprocess.run([*into, *command], capture_output=True, text=True, check=False)

    def run(self, *command: str) -> str:
        """Returns the output of a command that must succeed."""
        done = self.enter(*command)
        assert done.returncode == 0, f"{command}: {done.returncode}\n{done.stdout}{done.stderr}"
        return done.stdout + done.stderr

    def ask(self, *command: str) -> str:
        """Returns the output of a command, whatever its exit status."""
        return self.enter(*command).stdout.strip()


def extract_root(archive: tarfile.TarFile, directory: Path) -> None:
    """Extracts a root file system with its owners, devices and absolute links."""
    # Debian 12's Python has no `filter` argument, and Python 3.14 filters by default.
    archive.extraction_filter = lambda member, _: member
    archive.extractall(directory, numeric_owner=True)


def child(running: subprocess.Popen[bytes]) -> int | None:
    """Returns the ID of a process's child."""
    children = Path(f"/proc/{running.pid}/task/{running.pid}/children").read_text().split()
    return int(children[0]) if children else None


def end(unshare: subprocess.Popen[bytes]) -> None:
    """Stops the first process of a namespace, which stops all the others."""
    first = child(unshare)
    unshare.kill()
    if first:
        os.kill(first, signal.SIGKILL)
    unshare.wait()


def until(what: str, done: Callable[[], T | None]) -> T:
    """Waits until a condition is true."""
    deadline = time.monotonic() + PATIENCE
    while not (found := done()):
        assert time.monotonic() < deadline, f"waited in vain: {what}"
        time.sleep(0.1)
    return found
