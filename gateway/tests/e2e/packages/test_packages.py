"""Tests the packages' effect on a machine, its configuration and its data, from installation to removal.

Usage: check.py ROOT FOLDER

Run it in its own network namespace. FOLDER contains `packages` and `packages-old`.
"""

import contextlib
import gzip
import http.server
import json
import re
import subprocess
import sys
import tarfile
import threading
import time
import urllib.error
import urllib.request
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import ClassVar

from machine import Machine, end, extract_root, until

ADMIN = "http://127.0.0.1:12345"
DATA = "/var/lib/corten"
MARK = "// Edited by the administrator."
# The unix exporter must be able to see the host from inside the unit.
WATCHING = 'prometheus.exporter.unix "machine" { }\n'
HOME_BYTES = 64 << 20
# The limit on the image's size in a registry. See "Image size" in docs/contributing/README.md.
IMAGE_BYTES_MAX = 70_000_000

# Starts an image as a container engine would. $1 is its directory, $2 the user, and the rest the command.
START = """
root=$1 user=$2
shift 2
mkdir "$root/proc"
mount -t proc proc "$root/proc"
exec /usr/sbin/chroot --userspec="$user" "$root" "$@"
"""


class Backend(http.server.BaseHTTPRequestHandler):
    """Accepts OTLP/HTTP logs and counts how often each line arrives."""

    lines: ClassVar[Counter[str]] = Counter()

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"]))
        if self.headers["Content-Encoding"] == "gzip":
            body = gzip.decompress(body)
        self.lines.update(re.findall(r"line \d+ of [a-z]+", body.decode(errors="replace")))
        self.send_response(200)
        self.send_header("Content-Length", "0")
        self.end_headers()

    def log_message(self, *_: object) -> None:
        pass


def page(path: str) -> str | None:
    try:
        with urllib.request.urlopen(ADMIN + path, timeout=5) as answer:
            text: str = answer.read().decode()
            return text
    except (urllib.error.URLError, ConnectionError):
        return None


def send(start: int, end: int, who: str) -> None:
    """Sends lines and, like any client, treats an acknowledgement as final."""
    records = [{"body": {"stringValue": f"line {number} of {who}"}} for number in range(start, end)]
    body = {"resourceLogs": [{"scopeLogs": [{"logRecords": records}]}]}
    request = urllib.request.Request("http://127.0.0.1:4318/v1/logs", json.dumps(body).encode())
    request.add_header("Content-Type", "application/json")
    with urllib.request.urlopen(request, timeout=10) as answer:
        assert answer.status == 200


def arrive(count: int, who: str) -> None:
    """Starts a backend, waits for the queued lines, and stops it."""
    backend = http.server.ThreadingHTTPServer(("127.0.0.1", 4000), Backend)
    threading.Thread(target=backend.serve_forever).start()
    wanted = {f"line {number} of {who}" for number in range(count)}
    try:
        until("all lines arrive", lambda: wanted <= Backend.lines.keys())
    finally:
        backend.shutdown()
        backend.server_close()


class Dpkg:
    name = "deb"

    def __init__(self, machine: Machine) -> None:
        self.machine = machine

    def install(self, package: Path) -> str:
        return self.machine.run("dpkg", "--install", f"/packages/{package.name}")

    def remove(self) -> None:
        self.machine.run("dpkg", "--remove", "corten")


class Rpm:
    """Debian's rpm, which does not see Debian's packages and so cannot resolve dependencies."""

    name = "rpm"

    def __init__(self, machine: Machine) -> None:
        self.machine = machine

    def install(self, package: Path) -> str:
        return self.machine.run("rpm", "--upgrade", "--nodeps", "--replacepkgs", f"/packages/{package.name}")

    def remove(self) -> None:
        self.machine.run("rpm", "--erase", "corten")


def active(machine: Machine) -> str:
    return machine.ask("systemctl", "is-active", "corten")


def number(machine: Machine) -> str:
    """Returns the service's process ID."""
    return machine.ask("systemctl", "show", "--property=MainPID", "--value", "corten")


def change(file: Path, before: str, after: str) -> None:
    text = file.read_text()
    assert before in text
    file.write_text(text.replace(before, after))


def life(machine: Machine, manager: Dpkg | Rpm, old: Path, new: Path) -> None:
    """Tests the lifecycle from installation to removal."""
    root = machine.root
    config, settings = root / "etc/corten/config.alloy", root / "etc/default/corten"
    who = manager.name

    # Installation does not start the service before the configuration has been reviewed.
    said = manager.install(old)
    assert "systemctl enable --now corten" in said, said
    assert active(machine) == "inactive"
    assert machine.ask("systemctl", "is-enabled", "corten") == "disabled"
    assert {"adm", "systemd-journal"} <= set(machine.run("id", "--name", "--groups", "corten").split())
    owners = machine.run(
        "stat", "--format=%U:%G %a", "/etc/corten", "/etc/corten/config.alloy", "/etc/default/corten", DATA
    )
    assert owners.splitlines() == ["root:corten 750", "root:corten 640", "root:root 640", "corten:corten 700"], owners
    assert not machine.ask("systemd-analyze", "verify", "corten.service")
    assert (root / "usr/share/man/man1/corten-run.1.gz").exists()
    check_notices(root)
    assert "corten" in machine.run("bash", "-c", ". /usr/share/bash-completion/completions/corten; complete -p corten")

    # The service runs as its unit specifies, and queues data while the destination is down.
    change(settings, "#CORTEN_LOGS_ENDPOINT=http://localhost:3100/otlp", "CORTEN_LOGS_ENDPOINT=http://127.0.0.1:4000")
    config.write_text(config.read_text() + WATCHING + MARK + "\n")
    machine.run("mount", "-t", "tmpfs", "-o", f"size={HOME_BYTES}", "tmpfs", "/home")
    machine.run("systemctl", "enable", "--now", "corten")
    until("the gateway is ready", lambda: page("/-/ready"))
    watch()
    process = number(machine)
    assert f"HOSTNAME={machine.ask('uname', '-n')}\0" in machine.run("cat", f"/proc/{process}/environ")
    assert machine.run("stat", "--format=%U", f"/proc/{process}").strip() == "corten"
    machine.run("systemctl", "reload", "corten")
    send(0, 500, who)

    # Start and reload report an invalid configuration.
    good = config.read_text()
    config.write_text("nonsense {")
    assert machine.enter("systemctl", "reload", "corten").returncode != 0
    assert number(machine) == process
    assert machine.enter("systemctl", "restart", "corten").returncode != 0
    config.write_text(good)
    machine.run("systemctl", "restart", "corten")
    process = number(machine)

    # An upgrade restarts the service and keeps its configuration and data.
    manager.install(new)
    after = number(machine)
    assert after != process
    assert active(machine) == "active"
    assert MARK in config.read_text()
    assert "127.0.0.1:4000" in settings.read_text()
    until("the gateway is ready again", lambda: page("/-/ready"))
    send(500, 600, who)
    arrive(600, who)

    if isinstance(manager, Rpm):
        requirements(machine)

    # A stopped service stays stopped, and the automatic restart can be disabled.
    change(settings, "RESTART_ON_UPGRADE=true", "RESTART_ON_UPGRADE='false'")
    manager.install(new)
    assert number(machine) == after
    machine.run("systemctl", "stop", "corten")
    change(settings, "RESTART_ON_UPGRADE='false'", "RESTART_ON_UPGRADE=true")
    machine.run("chown", "nobody", DATA)
    manager.install(new)
    assert active(machine) == "inactive"
    # The storage directory keeps its owner, which differs if the unit has another `User=`.
    assert machine.ask("stat", "--format=%U", DATA) == "nobody"
    machine.run("chown", "corten", DATA)

    # Remove the package while the service runs.
    machine.run("systemctl", "start", "corten")
    manager.remove()
    assert active(machine) != "active"
    assert not (root / "usr/bin/corten").exists()
    assert any((root / DATA[1:]).iterdir()), "the data went with the package"
    kept = [file for file in config.parent.iterdir() if MARK in file.read_text()]
    assert kept, "the configuration went with the package"


def install_tarball(machine: Machine, archive: Path) -> None:
    """Runs the commands at the top of the unit file, and checks that the service then forwards data."""
    with tarfile.open(archive) as files:
        extract_root(files, machine.root / "unpacked")
    directory = next((machine.root / "unpacked").iterdir())
    assert (directory / "THIRD-PARTY-NOTICES").exists()

    unit = (directory / "examples/systemd/corten.service").read_text()
    commands = unit.split("\n\n")[0].replace("# sudo", "sudo").replace("sudo ", "")
    editor = "sudoedit() { echo CORTEN_LOGS_ENDPOINT=http://127.0.0.1:4000 >>$1; }"
    machine.run("bash", "-ec", f"{editor}\ncd /unpacked/{directory.name}\n{commands}")

    until("the gateway is ready", lambda: page("/-/ready"))
    send(0, 10, "tarball")
    arrive(10, "tarball")


def watch() -> None:
    """Checks that metrics measured inside the unit match the host."""
    shown = page("/api/v0/component/prometheus.exporter.unix.machine/metrics") or ""
    assert "\nnode_timex_sync_status " in shown
    size = re.search(r'node_filesystem_size_bytes{.*mountpoint="/home".*} (\S+)', shown)
    assert size, "/home is not there"
    assert float(size[1]) == HOME_BYTES, size


def purge(machine: Machine) -> None:
    machine.run("dpkg", "--purge", "corten")
    left = [path for path in ("etc/corten", "etc/default/corten", DATA[1:]) if (machine.root / path).exists()]
    assert not left, left
    assert machine.enter("getent", "passwd", "corten").returncode != 0


def requirements(machine: Machine) -> None:
    """Checks that the package's library requirements match those that RPM detects."""
    found = machine.run("/usr/lib/rpm/elfdeps", "--requires", "/usr/bin/corten")
    # Packed relocations need glibc 2.36.
    found = found.replace("GLIBC_ABI_DT_RELR", "GLIBC_2.36")
    stated = machine.run("rpm", "--query", "--requires", "corten")
    for library in (r"libc\.so\.6\(GLIBC_", r"libstdc\+\+\.so\.6\(GLIBCXX_"):
        versions = [[int(part) for part in name.split(".")] for name in re.findall(library + r"([\d.]+)", found)]
        newest = [[int(part) for part in name.split(".")] for name in re.findall(library + r"([\d.]+)", stated)]
        assert newest == ([max(versions)] if versions else []), stated


def check_notices(root: Path) -> None:
    """Checks that the licences of bundled C libraries, crates and data are installed."""
    notices = (root / "usr/share/doc/corten/THIRD-PARTY-NOTICES").read_text()
    for text in ("librdkafka/LICENSE", "openssl/LICENSE", "rocksdb/LICENSE", "Tokio Contributors", "Zachary Rice"):
        assert text in notices, text


def image(archive: Path, folder: Path) -> None:
    """Starts the image's entry point with its default arguments, as a container engine would."""
    with tarfile.open(archive) as files:

        def read(name: str) -> bytes:
            content = files.extractfile(name)
            assert content
            return content.read()

        manifest = json.loads(read("manifest.json"))[0]
        config = json.loads(read(manifest["Config"]))["config"]
        size = 0
        for layer in manifest["Layers"]:
            size += files.getmember(layer).size
            with tarfile.open(fileobj=files.extractfile(layer)) as content:
                extract_root(content, folder)
    # `loki.source.journal` needs the first, and `pyroscope.java` the second.
    for program in ("journalctl", "asprof"):
        command = ["/usr/sbin/chroot", folder, f"/usr/bin/{program}", "--version"]
        subprocess.run(command, check=True, stdout=subprocess.DEVNULL)
    # ssh exits unless it can open /dev/null.
    (folder / "dev").mkdir(exist_ok=True)
    (folder / "dev/null").touch()
    subprocess.run(["/usr/sbin/chroot", folder, "/usr/bin/ssh", "-V"], check=True)
    (folder / "dev/null").chmod(0o666)
    unlisted_user = ["env", *config["Env"], "/usr/sbin/chroot", "--userspec=4242:4242", str(folder)]
    ssh_settings = subprocess.check_output([*unlisted_user, "/usr/bin/ssh", "-G", "localhost"], text=True)
    assert f"userknownhostsfile {DATA}/.ssh/known_hosts" in ssh_settings, ssh_settings
    refusal = subprocess.run([*unlisted_user, "corten", *config["Cmd"]], capture_output=True, timeout=60, check=False)
    assert b"give user ID 4242 write access" in refusal.stderr, refusal
    # `kubectl cp` needs tar.
    assert b"config.alloy" in subprocess.check_output([*unlisted_user, "tar", "c", "etc/corten"])
    check_notices(folder)
    for entry_point in ("/bin/alloy", "/otelcol", "/otelcol-contrib", "/otelcol-k8s"):
        subprocess.run(["/usr/sbin/chroot", folder, entry_point, "--version"], check=True, stdout=subprocess.DEVNULL)
    assert f"CORTEN_STORAGE_PATH={DATA}" in config["Env"]
    apart = ["unshare", "--mount", "--pid", "--fork", "env", "-i", *config["Env"]]
    apart.append("CORTEN_LOGS_ENDPOINT=http://127.0.0.1:4000")
    user = f"{config['User']}:{config['User']}"
    command = [*apart, "sh", "-c", START, "_", str(folder), user, *config["Entrypoint"], *config["Cmd"]]
    running = subprocess.Popen(command)
    try:
        until("the image is ready", lambda: page("/-/ready"))
        send(0, 10, "image")
        arrive(10, "image")
    finally:
        end(running)
    print(f"image: {size:,} bytes to pull")
    assert size < IMAGE_BYTES_MAX, f"the image exceeds the limit of {IMAGE_BYTES_MAX:,} bytes"


@contextlib.contextmanager
def timed(name: str) -> Iterator[None]:
    begun = time.monotonic()
    yield
    print(f"{name}: well, {time.monotonic() - begun:.0f} s")


def main() -> None:
    root, folder = map(Path, sys.argv[1:])
    for manager in (Dpkg, Rpm):
        old, new = (next((folder / name).glob(f"*.{manager.name}")) for name in ("packages-old", "packages"))
        with Machine(root, folder / manager.name) as machine:
            for package in (old, new):
                (machine.root / "packages").mkdir(exist_ok=True)
                (machine.root / "packages" / package.name).write_bytes(package.read_bytes())
            with timed(manager.name):
                life(machine, manager(machine), old, new)
            if manager is Dpkg:
                with timed("purge"):
                    said = manager(machine).install(new)
                    assert "systemctl enable --now corten" in said, said
                    purge(machine)
    with Machine(root, folder / "tarball") as machine, timed("tarball"):
        archives = (folder / "packages").glob("*.tar.gz")
        install_tarball(machine, next(archive for archive in archives if "-debug" not in archive.name))
    with timed("image"):
        image(next((folder / "packages").glob("*-image.tar")), folder / "image")


main()
