"""Builds, resolves and receives OTLP profiles with the official protobuf classes."""

import gzip
import random
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import grpc
from opentelemetry.proto.collector.profiles.v1development import (
    profiles_service_pb2_grpc as service,
)
from opentelemetry.proto.collector.profiles.v1development.profiles_service_pb2 import (
    ExportProfilesServiceRequest as Request,
)
from opentelemetry.proto.collector.profiles.v1development.profiles_service_pb2 import (
    ExportProfilesServiceResponse as Response,
)

from e2e import harness

PATH = "/v1development/profiles"


def build(*names: str, references: bool = False, samples: int = 20) -> Request:
    """Returns one resource and profile for each TEAM/SERVICE. Its content depends only on the name."""
    request = Request()
    tables, strings = request.dictionary, {"": 0}

    def string(text: str) -> int:
        return strings.setdefault(text, len(strings))

    def add(table: str, **fields: object) -> int:
        entries = getattr(tables, f"{table}_table")
        entries.add(**fields)
        return len(entries) - 1

    for table in "mapping", "location", "function", "link", "attribute", "stack":
        add(table)
    for name in names:
        rng, resource = random.Random(name), request.resource_profiles.add()
        for key, value in ("service.name", name), ("team", name.split("/")[0]):
            if references:
                resource.resource.attributes.add(key_strindex=string(key), value={"string_value_strindex": string(value)})
            else:
                resource.resource.attributes.add(key=key, value={"string_value": value})
        kind = {"type_strindex": string("cpu"), "unit_strindex": string("nanoseconds")}
        profile = resource.scope_profiles.add().profiles.add(sample_type=kind, time_unix_nano=1, profile_id=rng.randbytes(16))
        attributes = [add("attribute", key_strindex=string("thread"), value={"string_value_strindex": string(f"{name} main")})]
        mapping, locations = add("mapping", filename_strindex=string(f"{name}.so"), attribute_indices=attributes), []
        for number in range(samples):
            function = add("function", name_strindex=string(f"{name} f{number}"), filename_strindex=string("main.c"))
            locations.append(add("location", mapping_index=mapping, lines=[{"function_index": function, "line": number}]))
            profile.samples.add(
                stack_index=add("stack", location_indices=rng.choices(locations, k=4)),
                link_index=add("link", trace_id=rng.randbytes(16), span_id=rng.randbytes(8)),
                attribute_indices=attributes,
                values=[rng.randrange(-5, 1 << 60)],
                timestamps_unix_nano=[number],
            )
    tables.string_table.extend(strings)
    return request


def resolve(message: Any, tables: Any) -> Any:
    """Returns a message as plain values, with each index replaced by its dictionary entry."""
    if not hasattr(message, "ListFields"):
        return message
    resolved = {}
    for field, value in message.ListFields():
        values, (table, _, suffix) = value if field.is_repeated else [value], field.name.rpartition("_")
        if suffix in ("strindex", "index", "indices"):
            entries = tables.string_table if suffix == "strindex" else getattr(tables, f"{table}_table")
            values = [entries[index] for index in values]
        resolved[field.name] = [resolve(value, tables) for value in values]
    return resolved


def post(port: int, body: bytes, headers: dict[str, str]) -> tuple[int, bytes]:
    headers = {"Content-Type": "application/x-protobuf"} | headers
    response = harness.http(f"http://127.0.0.1:{port}{PATH}", body, headers=headers, check=False, timeout=60)
    return response.status_code, response.content


def export(port: int, request: Request, tenant: str) -> None:
    without_proxy = [("grpc.enable_http_proxy", 0)]
    with grpc.insecure_channel(f"127.0.0.1:{port}", without_proxy, compression=grpc.Compression.Gzip) as channel:
        service.ProfilesServiceStub(channel).Export(request, metadata=[("x-scope-orgid", tenant)], timeout=60)


class Backend:
    """Records requests over gRPC and HTTP. Like Pyroscope, it reports an invalid profile as a server error."""

    def __init__(self, testbed: harness.Testbed) -> None:
        self.requests: dict[str, list[tuple[str, Request]]] = {"grpc": [], "http": []}
        self.is_down, self.rejected, self.bytes_max = False, b"nothing", 1 << 30
        backend = self

        def handle(request: harness.Request) -> harness.Response:
            if request.path != PATH:
                return harness.Response(404)
            return harness.Response(*self.receive("http", request.tenant, Request.FromString(gzip.decompress(request.body))))

        class GrpcHandler(service.ProfilesServiceServicer):
            def Export(self, request: Request, context: grpc.ServicerContext) -> Response:
                status, text = backend.receive("grpc", dict(context.invocation_metadata())["x-scope-orgid"], request)
                if status != 200:
                    context.abort(grpc.StatusCode[{413: "RESOURCE_EXHAUSTED", 500: "UNKNOWN", 503: "UNAVAILABLE"}[status]], text)
                return Response()

        self.http = testbed.backend(handle, keep_requests=False)
        self.grpc = grpc.server(ThreadPoolExecutor(4))
        service.add_ProfilesServiceServicer_to_server(GrpcHandler(), self.grpc)
        self.grpc_port = self.grpc.add_insecure_port("127.0.0.1:0")
        self.grpc.start()
        testbed.callback(self.grpc.stop, 0)

    def receive(self, protocol: str, tenant: str, request: Request) -> tuple[int, str]:
        if self.is_down:
            return 503, ""
        if request.ByteSize() > self.bytes_max:
            return 413, "message too large"
        if self.rejected in request.SerializeToString():
            return 500, "invalid_argument: profile is outside of ingestion window"
        self.requests[protocol].append((tenant, request))
        return 200, ""

    def names(self, protocol: str) -> list[str]:
        resources = (resource for _, request in self.requests[protocol] for resource in request.resource_profiles)
        return sorted(resource.resource.attributes[0].value.string_value for resource in resources)
