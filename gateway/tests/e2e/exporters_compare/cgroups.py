"""Creates cgroups that simulate containers, each with a sleeping process."""

from pathlib import Path

from e2e.harness import wait_until

ROOT = Path("/sys/fs/cgroup")
PARENT = "compared"
# In cgroup v1, these need their own settings before they accept a process, or have no metrics.
SKIPPED = ("cpuset", "systemd", "unified")


def create_cgroup(testbed, path):
    path.mkdir()
    # The kernel allows the removal some time after the last process has exited.
    testbed.callback(wait_until, lambda: path.rmdir() is None, f"{path} is removed", 5)
    return path


def start_cgroups(testbed, count):
    if (ROOT / "cgroup.controllers").exists():
        parents = [create_cgroup(testbed, ROOT / PARENT)]
        for directory in (ROOT, *parents):
            (directory / "cgroup.subtree_control").write_text("+cpu +io +memory +pids")
    else:
        hierarchies = [path for path in ROOT.iterdir() if path.is_dir() and not path.is_symlink()]
        parents = [create_cgroup(testbed, path / PARENT) for path in hierarchies if path.name not in SKIPPED]
    for index in range(count):
        groups = [create_cgroup(testbed, parent / f"group-{index}") for parent in parents]
        sleeper = testbed.process("sleep", "infinity")
        for group in groups:
            (group / "cgroup.procs").write_text(str(sleeper.pid))
