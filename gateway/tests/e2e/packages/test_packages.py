"""Installs, upgrades and removes the packages, and installs the tarball, on minimal systemd hosts. Starts the image.

The packages contain the output of gateway/package/portable, or the binary in CORTEN.
The hosts run this host's Debian release, or the one in DEBIAN_RELEASE, such as bullseye.
"""

import json
import re
import shutil
import subprocess
import tarfile
from pathlib import Path

import pytest

from e2e.harness import REPOSITORY, http, launch, run, wait_until
from e2e.harness.node import parse_metrics
from e2e.harness.tools import TARGET
from e2e.packages.machine import DEBIAN, Machine, extract_root

pytestmark = [
    pytest.mark.suite("package-test", part="upgrade"),
    pytest.mark.needs(DEBIAN, "go", "mvn", "objcopy"),
    # The packages listen on their default ports.
    pytest.mark.namespaces("net"),
]

BUILD = TARGET / "package-test"
ENABLE_HINT = "systemctl enable --now corten"
REMOVE = {"deb": ["dpkg", "--remove"], "rpm": ["rpm", "--erase"]}
ADMIN = "http://127.0.0.1:12345"
DATA = "/var/lib/corten"
MARK = "// Edited by the administrator."
# The unix exporter must be able to see the host from inside the unit.
UNIX_EXPORTER = 'prometheus.exporter.unix "machine" { }\n'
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


@pytest.fixture(scope="session")
def corten(pytestconfig):
    """Also builds the packages, which needs the network. The harness requests this before it enters the namespace."""
    if not pytestconfig.option.in_namespaces:
        if not (binary := pytestconfig.option.corten):
            launch("bash", ".ci/tools")
            binary = subprocess.check_output(REPOSITORY / "gateway/package/portable", text=True).strip()
        # The image's packages come from the package lists, which can be empty or outdated.
        launch("apt-get", "update", "-qq")
        # An interrupted run leaves its packages, which can have another version.
        shutil.rmtree(BUILD, ignore_errors=True)
        # The service must also start if the binary was built with a restrictive umask.
        launch("install", "-D", "--mode=0700", binary, BUILD / "corten")
        launch("gateway/package/build", BUILD / "corten", BUILD / "old", VERSION="0.0.1", KINDS="deb rpm")
        launch("gateway/package/build", BUILD / "corten", BUILD / "new", VERSION="", KINDS="")
    yield BUILD / "corten"
    shutil.rmtree(BUILD)


@pytest.fixture
def machine(testbed, request):
    failures = request.session.testsfailed
    machine = testbed.adopt(Machine(testbed.directory / "machine"))
    yield machine
    if request.session.testsfailed > failures:
        print(machine.query("journalctl", "--no-pager", "--lines=40", "--unit=corten"))


def wait_until_ready() -> None:
    wait_until(lambda: http(f"{ADMIN}/-/ready", timeout=5).text, "the gateway is ready")


def send(start: int, end: int) -> None:
    """Sends lines and, like any client, treats an acknowledgement as final."""
    records = [{"body": {"stringValue": f"line {number}."}} for number in range(start, end)]
    body = {"resourceLogs": [{"scopeLogs": [{"logRecords": records}]}]}
    assert http("http://127.0.0.1:4318/v1/logs", json=body, timeout=10).status_code == 200


def expect_delivery(testbed, count: int) -> None:
    """Starts a backend, waits for the queued lines, and stops it."""
    backend = testbed.backend(port=4000)

    def missing() -> set[int]:
        bodies = b"".join(request.decompressed() for request in backend.requests)
        return set(range(count)) - set(map(int, re.findall(rb"line (\d+)\.", bodies)))

    wait_until(lambda: not missing(), "all lines arrive", details=missing)
    backend.stop()


def edit(file: Path, before: str, after: str) -> None:
    text = file.read_text()
    assert before in text
    file.write_text(text.replace(before, after))


def check_host_metrics() -> None:
    samples = parse_metrics(http(f"{ADMIN}/api/v0/component/prometheus.exporter.unix.machine/metrics", timeout=5).text)
    assert "node_timex_sync_status" in {sample.name for sample in samples}
    sizes = {one.labels["mountpoint"]: one.value for one in samples if one.name == "node_filesystem_size_bytes"}
    assert sizes["/home"] == HOME_BYTES


def check_library_requirements(machine: Machine) -> None:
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


@pytest.mark.parametrize("kind", ["deb", "rpm"])
def test_package_from_installation_to_removal(testbed, machine, kind):
    old, new = (next((BUILD / version).glob(f"*.{kind}")) for version in ("old", "new"))
    root = machine.root
    config, settings = root / "etc/corten/config.alloy", root / "etc/default/corten"

    # Installation does not start the service before the configuration has been reviewed.
    assert ENABLE_HINT in machine.install(old)
    assert machine.service_state() == "inactive"
    assert machine.query("systemctl", "is-enabled", "corten") == "disabled"
    assert {"adm", "systemd-journal"} <= set(machine.run("id", "--name", "--groups", "corten").split())
    owners = machine.run(
        "stat", "--format=%U:%G %a", "/etc/corten", "/etc/corten/config.alloy", "/etc/default/corten", DATA
    )
    assert owners.splitlines() == ["root:corten 750", "root:corten 640", "root:root 640", "corten:corten 700"]
    assert not machine.query("systemd-analyze", "verify", "corten.service")
    assert (root / "usr/share/man/man1/corten-run.1.gz").exists()
    check_notices(root)
    assert "corten" in machine.run("bash", "-c", ". /usr/share/bash-completion/completions/corten; complete -p corten")

    # The service runs as its unit specifies, and queues data while the destination is down.
    edit(settings, "#CORTEN_LOGS_ENDPOINT=http://localhost:3100/otlp", "CORTEN_LOGS_ENDPOINT=http://127.0.0.1:4000")
    config.write_text(config.read_text() + UNIX_EXPORTER + MARK + "\n")
    machine.run("mount", "-t", "tmpfs", "-o", f"size={HOME_BYTES}", "tmpfs", "/home")
    machine.run("systemctl", "enable", "--now", "corten")
    wait_until_ready()
    check_host_metrics()
    process = machine.service_pid()
    assert f"HOSTNAME={machine.query('uname', '-n')}\0" in machine.run("cat", f"/proc/{process}/environ")
    assert machine.run("stat", "--format=%U", f"/proc/{process}").strip() == "corten"
    machine.run("systemctl", "reload", "corten")
    send(0, 500)

    # Start and reload report an invalid configuration.
    valid = config.read_text()
    config.write_text("nonsense {")
    assert machine.enter("systemctl", "reload", "corten").returncode != 0
    assert machine.service_pid() == process
    assert machine.enter("systemctl", "restart", "corten").returncode != 0
    config.write_text(valid)
    machine.run("systemctl", "restart", "corten")
    process = machine.service_pid()

    # An upgrade restarts the service and keeps its configuration and data.
    machine.install(new)
    after = machine.service_pid()
    assert after != process
    assert machine.service_state() == "active"
    assert MARK in config.read_text()
    assert "127.0.0.1:4000" in settings.read_text()
    wait_until_ready()
    send(500, 600)
    expect_delivery(testbed, 600)

    if kind == "rpm":
        check_library_requirements(machine)

    # A stopped service stays stopped, and the automatic restart can be disabled.
    edit(settings, "RESTART_ON_UPGRADE=true", "RESTART_ON_UPGRADE='false'")
    machine.install(new)
    assert machine.service_pid() == after
    machine.run("systemctl", "stop", "corten")
    edit(settings, "RESTART_ON_UPGRADE='false'", "RESTART_ON_UPGRADE=true")
    machine.run("chown", "nobody", DATA)
    machine.install(new)
    assert machine.service_state() == "inactive"
    # The storage directory keeps its owner, which differs if the unit has another `User=`.
    assert machine.query("stat", "--format=%U", DATA) == "nobody"
    machine.run("chown", "corten", DATA)

    # Remove the package while the service runs.
    machine.run("systemctl", "start", "corten")
    machine.run(*REMOVE[kind], "corten")
    assert machine.service_state() != "active"
    assert not (root / "usr/bin/corten").exists()
    assert any((root / DATA[1:]).iterdir()), "the data was removed"
    kept = [file for file in config.parent.iterdir() if MARK in file.read_text()]
    assert kept, "the configuration was removed"

    if kind == "deb":
        assert ENABLE_HINT in machine.install(new)
        machine.run("dpkg", "--purge", "corten")
        assert [path for path in ("etc/corten", "etc/default/corten", DATA[1:]) if (root / path).exists()] == []
        assert machine.enter("getent", "passwd", "corten").returncode != 0


def test_tarball_runs_after_the_commands_in_its_unit_file(testbed, machine):
    archive = next(path for path in BUILD.glob("new/*.tar.gz") if "-debug" not in path.name)
    with tarfile.open(archive) as files:
        extract_root(files, machine.root / "unpacked")
    directory = next((machine.root / "unpacked").iterdir())
    assert (directory / "THIRD-PARTY-NOTICES").exists()

    unit = (directory / "examples/systemd/corten.service").read_text()
    commands = unit.split("\n\n")[0].replace("# sudo", "sudo").replace("sudo ", "")
    editor = "sudoedit() { echo CORTEN_LOGS_ENDPOINT=http://127.0.0.1:4000 >>$1; }"
    machine.run("bash", "-ec", f"{editor}\ncd /unpacked/{directory.name}\n{commands}")

    wait_until_ready()
    send(0, 10)
    expect_delivery(testbed, 10)


def test_image_runs_as_in_a_container_engine(testbed):
    root = testbed.directory / "image"
    with tarfile.open(next(BUILD.glob("new/*-image.tar"))) as files:
        manifest = json.load(files.extractfile("manifest.json"))[0]
        config = json.load(files.extractfile(manifest["Config"]))["config"]
        size = sum(files.getmember(layer).size for layer in manifest["Layers"])
        for layer in manifest["Layers"]:
            with tarfile.open(fileobj=files.extractfile(layer)) as content:
                extract_root(content, root)
    # `loki.source.journal` needs the first, and `pyroscope.java` the second.
    for program in ("journalctl", "asprof"):
        run("chroot", root, f"/usr/bin/{program}", "--version")
    # ssh exits unless it can open /dev/null.
    (root / "dev").mkdir(exist_ok=True)
    (root / "dev/null").touch()
    run("chroot", root, "/usr/bin/ssh", "-V")
    (root / "dev/null").chmod(0o666)
    unlisted_user = ["env", *config["Env"], "/usr/sbin/chroot", "--userspec=4242:4242", root]
    ssh_settings = run(*unlisted_user, "/usr/bin/ssh", "-G", "localhost").stdout
    assert f"userknownhostsfile {DATA}/.ssh/known_hosts" in ssh_settings
    refusal = run(*unlisted_user, "corten", *config["Cmd"], timeout=60, check=False)
    assert "give user ID 4242 write access" in refusal.stderr
    # `kubectl cp` needs tar.
    assert b"config.alloy" in run(*unlisted_user, "tar", "c", "etc/corten", text=False).stdout
    check_notices(root)
    for entry_point in ("/bin/alloy", "/otelcol", "/otelcol-contrib", "/otelcol-k8s"):
        run("chroot", root, entry_point, "--version")
    assert f"CORTEN_STORAGE_PATH={DATA}" in config["Env"]

    environment = ["env", "-i", *config["Env"], "CORTEN_LOGS_ENDPOINT=http://127.0.0.1:4000"]
    command = [
        "sh",
        "-c",
        START,
        "_",
        root,
        f"{config['User']}:{config['User']}",
        *config["Entrypoint"],
        *config["Cmd"],
    ]
    testbed.process("unshare", "--mount", "--pid", "--fork", *environment, *command, name="image")
    wait_until_ready()
    send(0, 10)
    expect_delivery(testbed, 10)
    print(f"the image is a download of {size:,} bytes")
    assert size < IMAGE_BYTES_MAX
