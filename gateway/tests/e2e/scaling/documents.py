"""Documents that discovery components and polling sources fetch, and a GeoIP database."""

from __future__ import annotations

from e2e.harness.wire import field
from e2e.scaling.payloads import NONCE, dump, integer, pairs, repeat, text
from e2e.scaling.remote import POD, STARTED


def target_groups(groups: int = 1, targets: int = 1, labels: int = 1) -> bytes:
    return dump([{"targets": [f"127.0.0.1:{port + 1}" for port in range(targets)], "labels": pairs(labels, n)} for n in range(groups)])


def pod_name(index: int) -> dict[str, str]:
    return {"namespace": "shop", "name": f"pod{index}", "uid": f"{NONCE}{index}"}


def pod_list(pods: int = 1, labels: int = 1) -> bytes:
    items = [POD | {"metadata": pod_name(n) | {"labels": pairs(labels, n)}} for n in range(pods)]
    return dump({"metadata": {}, "items": items})


def kubelet_summary(pods: int = 1, containers: int = 1) -> bytes:
    stats = {"startTime": STARTED, "cpu": {"usageCoreNanoSeconds": 1}}
    inner = [{"name": f"app{n}", **stats} for n in range(containers)]
    return dump({"node": {"nodeName": "node", **stats}, "pods": [{"podRef": pod_name(n), "containers": inner, **stats} for n in range(pods)]})


def pprof(samples: int = 1) -> bytes:
    """Each sample has its own location."""
    stacks = repeat(samples, lambda n: field(2, integer(1, n + 1) + integer(2, 1)) + field(4, integer(1, n + 1) + integer(3, n)))
    return field(1, integer(1, 1) + integer(2, 2)) + stacks + text(6, "") + text(6, NONCE) + text(6, "count")


def geoip_database() -> bytes:
    """Returns a MaxMind DB whose single node maps every IPv4 address to one autonomous system."""

    def string(value: str) -> bytes:
        return bytes([0x40 | len(value)]) + value.encode()

    def mapping(**members: bytes) -> bytes:
        return bytes([0xE0 | len(members)]) + b"".join(string(name) + value for name, value in members.items())

    uint16, uint32, uint64, empty_array = b"\xa1%c", b"\xc1%c", b"\x01\x02%c", b"\x00\x04"
    metadata = mapping(
        node_count=uint32 % 1,
        record_size=uint16 % 24,
        ip_version=uint16 % 4,
        binary_format_major_version=uint16 % 2,
        binary_format_minor_version=uint16 % 0,
        build_epoch=uint64 % 1,
        database_type=string("ASN"),
        description=mapping(),
        languages=empty_array,
    )
    separator = bytes(16)
    tree = (1 + len(separator)).to_bytes(3, "big") * 2
    return tree + separator + mapping(autonomous_system_number=uint32 % 1) + b"\xab\xcd\xefMaxMind.com" + metadata
