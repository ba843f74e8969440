"""Generates remote write requests, and counts the samples in them."""

# mypy: disable-error-code="import-not-found, import-untyped"

import itertools
import time
from collections.abc import Iterator
from typing import Any

from cramjam import snappy
from google.protobuf.descriptor_pb2 import FileDescriptorProto
from google.protobuf.message_factory import GetMessages
from telemetry import generate_pod_name
from workloads import SENDERS, Workload

# The fields of each message, numbered from 1.
SCHEMA = {
    "Label": ["optional string name", "optional string value"],
    "Sample": ["optional double value", "optional int64 timestamp"],
    "Series": ["repeated Label labels", "repeated Sample samples"],
    "Request": ["repeated Series series"],
    # A decoder merges the occurrences of a singular field, which collects all samples without a loop in Python.
    "MergedSeries": ["optional bytes label", "repeated bytes samples"],
    "MergedRequest": ["optional MergedSeries series"],
}
POD_PLACEHOLDER = "shop-00-0000000000"
INSTANCE_PLACEHOLDER = "192.0.2.000:8080"


def build_message_classes(file_name: str, schema: dict[str, list[str]]) -> Any:
    file = FileDescriptorProto(name=file_name)
    for name, fields in schema.items():
        message = file.message_type.add(name=name)
        for number, (label, kind, field) in enumerate(map(str.split, fields), 1):
            types = {"type": "TYPE_MESSAGE", "type_name": f".{kind}"} if kind in schema else {"type": f"TYPE_{kind.upper()}"}
            message.field.add(name=field, number=number, label=f"LABEL_{label.upper()}", **types)
    return GetMessages([file])


MESSAGES = build_message_classes("remote.proto", SCHEMA)


def generate_template(series: int) -> Any:
    """Returns the series of one sender. A tenth of them are Go runtime metrics."""
    request = MESSAGES["Request"]()
    for index in range(series):
        labels = {
            "__name__": f"{'go' if index < series // 10 else 'shop'}_operation{index // 40}_total",
            "cluster": "prod-eu-1",
            "code": f"20{index % 4}",
            "instance": INSTANCE_PLACEHOLDER,
            "job": "shop",
            "namespace": "shop",
            "pod": POD_PLACEHOLDER,
            "route": f"/r{index % 40 // 4}",
        }
        request.series.add(labels=[{"name": name, "value": value} for name, value in labels.items()], samples=[{}])
    return request


def generate_requests(series: int) -> Iterator[bytes]:
    template = generate_template(series)
    start = time.time_ns() // 10**6 - 1_800_000
    for second in itertools.count(1):
        for index, entry in enumerate(template.series):
            entry.samples[0].value = index % 97 * second
            entry.samples[0].timestamp = start + 1000 * second

        # The values are as long as their placeholders, so the encoding stays valid.
        encoded = template.SerializeToString()
        for sender in range(SENDERS):
            pod = generate_pod_name(sender).ljust(len(POD_PLACEHOLDER), "0")
            body = encoded.replace(POD_PLACEHOLDER.encode(), pod.encode())
            yield bytes(snappy.compress_raw(body.replace(INSTANCE_PLACEHOLDER.encode(), b"192.0.2.%d:8080" % (100 + sender))))


def generate_cycles(workload: Workload) -> Iterator[list[bytes]]:
    requests = generate_requests(workload.items_per_request)
    while True:
        yield list(itertools.islice(requests, workload.items_per_cycle // workload.items_per_request))


def count_samples(body: bytes) -> int:
    return len(MESSAGES["MergedRequest"].FromString(bytes(snappy.decompress_raw(body))).series.samples)
