"""A container's log file, written as a CRI runtime writes it and rotated as the kubelet rotates it."""

import gzip
import time
from pathlib import Path

from e2e.kubernetes.mock_kubelet import log_timestamp

# The kubelet's default is 10 MiB, which this load would never reach.
MAX_BYTES = 8 * 1024
MAX_FILES = 5
MONITOR_SECONDS = 10


class ContainerLog:
    def __init__(self, directory: Path) -> None:
        directory.mkdir(parents=True)
        self.path = directory / "0.log"
        self.file = self.path.open("ab", buffering=0)
        self.checked = time.monotonic()
        self.rotations = 0

    def write(self, line: str, is_split: bool) -> None:
        parts = [("P", line[:3]), ("F", line[3:])] if is_split else [("F", line)]
        for tag, text in parts:
            self.file.write(f"{log_timestamp()} stdout {tag} {text}\n".encode())

    def rotate_if_due(self) -> None:
        if time.monotonic() - self.checked < MONITOR_SECONDS:
            return
        self.checked = time.monotonic()
        if self.file.tell() < MAX_BYTES:
            return

        # The current file and its successor count towards the maximum.
        rotated = sorted(self.path.parent.glob("0.log.*"), reverse=True)
        for excess in rotated[MAX_FILES - 2 :]:
            excess.unlink()
        # A file is compressed at the rotation after its own, and the archive gets a new modification time.
        for plain in rotated[: MAX_FILES - 2]:
            if plain.suffix != ".gz":
                draft = Path(f"{plain}.tmp")
                draft.write_bytes(gzip.compress(plain.read_bytes()))
                draft.rename(f"{plain}.gz")
                plain.unlink()

        self.path.rename(f"{self.path}.{time.strftime('%Y%m%d-%H%M%S')}")
        self.file.close()
        self.file = self.path.open("ab", buffering=0)
        self.rotations += 1
