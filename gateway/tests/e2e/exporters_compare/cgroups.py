"""Creates cgroups that simulate containers, each with a sleeping process."""

import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

TOP = Path("/sys/fs/cgroup")

# The parent of this script's cgroups.
PARENT = "compared"

# In cgroup v1, these need their own settings before they accept a process, or have no metrics.
PASSED_BY = ("cpuset", "systemd", "unified")


def trees() -> list[Path]:
    """Returns the cgroup hierarchies: one in v2, one per controller in v1."""
    if not (TOP / "cgroup.controllers").exists():
        return [tree for tree in TOP.iterdir() if tree.is_dir() and not tree.is_symlink() and tree.name not in PASSED_BY]
    (TOP / PARENT).mkdir()
    for folder in (TOP, TOP / PARENT):
        (folder / "cgroup.subtree_control").write_text("+cpu +io +memory +pids")
    return [TOP]


@contextmanager
def groups(number: int) -> Iterator[None]:
    """Creates `number` cgroups and removes them afterwards."""
    made: list[Path] = []
    running: list[subprocess.Popen[bytes]] = []
    places = [tree / PARENT for tree in trees()]
    try:
        for index in range(number):
            sleeper = subprocess.Popen(["sleep", "infinity"])
            running.append(sleeper)
            for place in places:
                group = place / f"group-{index}"
                group.mkdir(parents=True)
                made.append(group)
                (group / "cgroup.procs").write_text(str(sleeper.pid))
        yield
    finally:
        for sleeper in running:
            sleeper.terminate()
            sleeper.wait()
        for group in [*made, *places]:
            remove(group)


def remove(group: Path) -> None:
    """Removes a group, which the kernel allows some time after its last process has ended."""
    for _ in range(50):
        try:
            group.rmdir()
            return
        except FileNotFoundError:
            return
        except OSError:
            time.sleep(0.1)
