"""The identity of a line, span, profile or sample, from its source to its backend."""

import enum
import gzip
import hashlib
from typing import NamedTuple

from e2e.harness.wire import fields

# VictoriaLogs accepts only numbers.
TENANTS = ("101", "102")
SDK_BATCH_SECONDS = 1
PUSHED_METRIC = "day_collections"


class Kind(enum.StrEnum):
    FILE_LINE = "file lines"
    SDK_LINE = "SDK lines"
    SPAN = "spans"
    PROFILE = "profiles"
    PUSHED_SAMPLE = "pushed samples"
    POD_SCRAPE = "gateway scrapes"
    HOST_SCRAPE = "agent scrapes"


class Item(NamedTuple):
    kind: Kind
    key: str


class Origin(NamedTuple):
    tenant: str
    created: float


def scrape_item(instance: str, timestamp: float) -> Item:
    """A scrape is identified by its sample of `up`. The instance of an agent's exporter has no port."""
    return Item(Kind.POD_SCRAPE if ":" in instance else Kind.HOST_SCRAPE, f"{instance} {timestamp:.3f}")


def gunzip(data: bytes) -> bytes:
    """Decompresses data if it is in gzip format."""
    return gzip.decompress(data) if data.startswith(b"\x1f\x8b") else data


def decode_profiles(body: bytes) -> list[Item]:
    """Returns the profiles of a Pyroscope push request. Each is unique, because it contains its start time."""
    return [
        Item(Kind.PROFILE, hashlib.sha256(gunzip(profile)).hexdigest()[:16])
        for series in fields(gunzip(body), 1)
        for sample in fields(series, 2)
        for profile in fields(sample, 1)
    ]
