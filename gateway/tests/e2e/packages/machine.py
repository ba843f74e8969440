"""Boots systemd in a directory, with its own processes, mounts and cgroups and the caller's network."""

import contextlib
import os
import tarfile
from pathlib import Path

import psutil

from e2e.harness import Process, Tool, run, wait_until

RELEASE = os.environ.get("DEBIAN_RELEASE", "")
BOOTSTRAP = f"""
apt-get update -qq
host=$(sed -n 's/^VERSION_CODENAME=//p' /etc/os-release)
mirror=$(apt-get indextargets --format '$(REPO_URI)' "Codename: $host" | sed -n 1p)
mmdebstrap --quiet --mode=root --format=tar --variant=essential --dpkgopt='path-exclude=/usr/share/locale/*' \\
  --include=systemd,passwd,ca-certificates,tzdata,libstdc++6,rpm "{RELEASE or "$host"}" "$path" "$mirror"
"""
DEBIAN = Tool(
    f"debian-{RELEASE or 'host'}.tar", BOOTSTRAP, ["root", "apt-get", "mmdebstrap"], [Path("/etc/os-release")]
)
NAMESPACES = ["--mount", "--pid", "--uts", "--ipc", "--cgroup"]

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


class Machine(Process):
    def __init__(self, root: Path) -> None:
        self.root, self.systemd = root, None
        with tarfile.open(DEBIAN.path) as files:
            extract_root(files, root)
        hierarchy = next(mount.mountpoint for mount in psutil.disk_partitions(all=True) if mount.fstype == "cgroup2")
        self.cgroup = Path(hierarchy, f"corten-packages-{os.getpid()}")
        self.cgroup.mkdir()
        enter = f'echo $$ >"{self.cgroup}/cgroup.procs"; exec "$@"'
        command = ["sh", "-c", enter, "_", "unshare", *NAMESPACES, "--fork", "sh", "-c", BOOT, "_", root]
        super().__init__(command, root.with_suffix(".log"), ready=self.has_booted, start_seconds=60)

    def has_booted(self) -> bool:
        self.systemd = next((child for child in psutil.Process(self.pid).children() if child.name() == "systemd"), None)
        return bool(self.systemd) and self.query("systemctl", "is-system-running") in {"running", "degraded"}

    def close(self) -> None:
        # systemd leaves the process group. As the first process of its namespace, it takes all others with it.
        if self.systemd:
            with contextlib.suppress(psutil.NoSuchProcess):
                self.systemd.kill()
        super().close()
        wait_until(lambda: "populated 0" in (self.cgroup / "cgroup.events").read_text(), "all processes have exited")
        for cgroup in [*sorted(self.cgroup.rglob("*/"), reverse=True), self.cgroup]:
            cgroup.rmdir()

    def enter(self, *command: str, check: bool = False):
        return run("nsenter", f"--target={self.systemd.pid}", *NAMESPACES, "--root", "--wd", *command, check=check)

    def run(self, *command: str) -> str:
        """Returns the output of a command that must succeed."""
        result = self.enter(*command, check=True)
        return result.stdout + result.stderr

    def query(self, *command: str) -> str:
        """Returns the output of a command, whatever its exit status."""
        return self.enter(*command).stdout.strip()

    def install(self, package: Path) -> str:
        (self.root / package.name).write_bytes(package.read_bytes())
        # Debian's rpm does not see Debian's packages, and so cannot resolve dependencies.
        commands = {".deb": ["dpkg", "--install"], ".rpm": ["rpm", "--upgrade", "--nodeps", "--replacepkgs"]}
        return self.run(*commands[package.suffix], f"/{package.name}")

    def service_state(self) -> str:
        return self.query("systemctl", "is-active", "corten")

    def service_pid(self) -> str:
        return self.query("systemctl", "show", "--property=MainPID", "--value", "corten")


def extract_root(archive: tarfile.TarFile, directory: Path) -> None:
    """Extracts a root file system with its owners, devices and absolute links."""
    # Debian 12's Python has no `filter` argument, and Python 3.14 filters by default.
    archive.extraction_filter = lambda member, _: member
    archive.extractall(directory, numeric_owner=True)
