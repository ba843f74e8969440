"""Starts a cluster with one emulated node, and runs the scenarios in it. `run` provides the namespaces."""

import argparse
import contextlib
import os
import sys
import tempfile
from pathlib import Path

from commands import CheckError, report, run, run_on_node
from control_plane import create_network, start_control_plane, write_credentials
from emulated_node import boot_node, build_disks, create_volumes, wait_for_node
from hybrid import check_hybrid
from log_rotation import check_log_rotation
from numbered_items import RecordingBackend

SCENARIOS = {"hybrid": check_hybrid, "log-rotation": check_log_rotation}


def print_diagnostics() -> None:
    for log in sorted(Path().glob("*.log")):
        print(f"--- {log}", *log.read_text(errors="replace").splitlines()[-10:], sep="\n")
    with contextlib.suppress(CheckError):
        print(run("kubectl get pods --all-namespaces"))
        print(run("kubectl get events --all-namespaces --field-selector=type=Warning"))
    with contextlib.suppress(CheckError, OSError):
        print(run_on_node("tail --lines=20 /var/log/*.txt /var/log/pods/*_corten*/*/*.log || true"))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    for name in ("corten", "debian", "image"):
        parser.add_argument(name, type=Path)
    parser.add_argument("scenarios", nargs="*", help=" or ".join(SCENARIOS))
    options = parser.parse_args()
    if unknown := set(options.scenarios) - SCENARIOS.keys():
        parser.error(f"unknown scenario {min(unknown)}: expected {' or '.join(SCENARIOS)}")

    # The servers write to the directory until this process has ended.
    with tempfile.TemporaryDirectory(prefix="real-kubelet-", ignore_cleanup_errors=True) as work:
        os.chdir(work)
        os.environ.update(HOME=work, KUBECONFIG=f"{work}/admin.conf")
        try:
            create_network()
            write_credentials()
            build_disks(options.debian, options.image)
            boot_node(options.debian)
            start_control_plane()
            create_volumes()
            wait_for_node()
            backend = RecordingBackend()
            for name in options.scenarios or SCENARIOS:
                report(f"scenario {name}")
                SCENARIOS[name](options.corten, backend)
        except (CheckError, OSError) as error:
            print_diagnostics()
            sys.exit(f"FAILED: {error}")


if __name__ == "__main__":
    main()
