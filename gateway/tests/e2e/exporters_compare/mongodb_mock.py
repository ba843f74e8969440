"""A mock MongoDB server: the wire protocol, with fixed responses to the exporters' commands."""

import struct
from collections.abc import Callable
from dataclasses import dataclass
from socketserver import StreamRequestHandler, ThreadingTCPServer


@dataclass
class Time:
    """Milliseconds since 1970."""

    value: int


@dataclass
class Stamp:
    """A replication timestamp, in Unix seconds."""

    value: int


@dataclass
class Long:
    """A 64-bit integer."""

    value: int


@dataclass
class Id:
    """An ObjectId."""

    value: bytes


def encode(document: dict[str, object]) -> bytes:
    """Encodes BSON."""
    text = b""
    for name, value in document.items():
        kind, body = encode_value(value)
        text += bytes([kind]) + name.encode() + b"\0" + body
    return struct.pack("<i", len(text) + 5) + text + b"\0"


def encode_value(value: object) -> tuple[int, bytes]:
    """The type of a value, and its bytes."""
    match value:
        case bool():
            return 8, bytes([value])
        case float():
            return 1, struct.pack("<d", value)
        case int():
            return 16, struct.pack("<i", value)
        case str():
            text = value.encode() + b"\0"
            return 2, struct.pack("<i", len(text)) + text
        case dict():
            return 3, encode(value)
        case list():
            return 4, encode({str(index): item for index, item in enumerate(value)})
        case Id():
            return 7, value.value
        case Time():
            return 9, struct.pack("<q", value.value)
        case Stamp():
            return 17, struct.pack("<II", 1, value.value)
        case Long():
            return 18, struct.pack("<q", value.value)
    raise AssertionError(value)


def decode(text: bytes) -> dict[str, object]:
    """Decodes the subset of BSON that clients send."""
    document: dict[str, object] = {}
    at = 4
    while kind := text[at]:
        end = text.index(0, at + 1)
        name, at = text[at + 1 : end].decode(), end + 1
        (length,) = struct.unpack_from("<i", text + bytes(4), at)
        match kind:
            case 1 | 9 | 17 | 18:
                value, size = struct.unpack_from("<q", text, at)[0], 8
            case 2:
                value, size = text[at + 4 : at + 3 + length].decode(), 4 + length
            case 3 | 4:
                value, size = decode(text[at : at + length]), length
            case 5:
                value, size = text[at + 5 : at + 5 + length], 5 + length
            case 7:
                value, size = text[at : at + 12], 12
            case 8:
                value, size = bool(text[at]), 1
            case 10:
                value, size = None, 0
            case 16:
                value, size = length, 4
            case 11:
                value, size = None, text.index(0, text.index(0, at) + 1) + 1 - at
            case _:
                raise AssertionError(f"type {kind} of {name}")
        document[name], at = value, at + size
    return document


Document = dict[str, object]


def cursor(*found: Document) -> Document:
    """Returns a cursor response."""
    return {"cursor": {"id": Long(0), "ns": "x.y", "firstBatch": list(found)}}


def error_response(code: int, name: str) -> Document:
    """Returns an error response."""
    return {"ok": 0.0, "errmsg": "not here", "code": code, "codeName": name}


HELLO: Document = {
    "maxBsonObjectSize": 16777216,
    "maxMessageSizeBytes": 48000000,
    "maxWriteBatchSize": 100000,
    "localTime": Time(1700000000000),
    "minWireVersion": 0,
    "maxWireVersion": 21,
}

MEMBERS = [
    {"_id": 0, "name": "a:1", "health": 1.0, "state": 1, "stateStr": "PRIMARY", "uptime": 50, "optimeDate": Time(1700000100000)}
    | {"electionTime": Stamp(1700000000), "electionDate": Time(1700000000000), "configVersion": 3, "self": True},
    {"_id": 1, "name": "b:1", "health": 1.0, "state": 2, "stateStr": "SECONDARY", "uptime": 40, "optimeDate": Time(1700000090000)}
    | {"lastHeartbeat": Time(1700000101000), "lastHeartbeatRecv": Time(1700000102000), "pingMs": Long(4), "configVersion": 3},
]

STATUS: Document = {"set": "rs0", "date": Time(1700000103000), "myState": 1, "term": Long(5), "members": MEMBERS}
CONFIG = {
    "_id": "rs0",
    "version": 3,
    "term": 5,
    "members": [{"_id": 0, "host": "a:1", "priority": 1, "votes": 1}, {"_id": 1, "host": "b:1", "priority": 0.5, "votes": 1}],
    "settings": {"heartbeatIntervalMillis": 2000, "replicaSetId": Id(b"0123456789ab")},
}

COUNTED = {
    "host": "a:1",
    "version": "8.0.4",
    "uptime": 1234.0,
    "uptimeMillis": Long(1234567),
    "asserts": {"regular": 1, "warning": 2, "msg": 0, "user": 77, "rollovers": 0},
    "connections": {"current": 5, "available": 800, "totalCreated": 33, "active": 2},
    "extra_info": {"note": "fields vary", "page_faults": 9},
    "globalLock": {
        "totalTime": Long(123000),
        "currentQueue": {"total": 0, "readers": 1, "writers": 2},
        "activeClients": {"total": 3, "readers": 1, "writers": 2},
    },
    "locks": {
        "ParallelBatchWriterMode": {"acquireCount": {"r": Long(11), "w": Long(12)}},
        "ReplicationStateTransition": {"acquireCount": {"w": Long(13), "W": Long(1)}, "timeAcquiringMicros": {"w": Long(8)}},
        "Global": {
            "acquireCount": {"r": Long(21), "w": Long(22), "W": Long(3)},
            "timeAcquiringMicros": {"r": Long(5), "w": Long(6)},
        },
    },
    "mem": {"bits": 64, "resident": 200, "virtual": 1500, "supported": True},
    "metrics": {
        "commands": {"find": {"failed": Long(0), "total": Long(9)}},
        "cursor": {"timedOut": Long(1), "open": {"noTimeout": Long(0), "pinned": Long(1), "total": Long(2)}},
        "document": {"deleted": Long(1), "inserted": Long(2), "returned": Long(3), "updated": Long(4)},
        "getLastError": {"wtime": {"num": 1, "totalMillis": 2}, "wtimeouts": Long(3)},
        "operation": {"scanAndOrder": Long(4), "writeConflicts": Long(5)},
        "queryExecutor": {"scanned": Long(6), "scannedObjects": Long(7)},
        "record": {"moves": Long(1)},
        "repl": {"buffer": {"count": Long(0), "maxSizeBytes": Long(100), "sizeBytes": Long(10)}, "network": {"ops": Long(1)}},
        "ttl": {"deletedDocuments": Long(3), "passes": Long(4)},
    },
    "network": {"bytesIn": Long(100), "bytesOut": Long(200), "numRequests": Long(30)},
    "opLatencies": {kind: {"latency": Long(100), "ops": Long(10)} for kind in ("reads", "writes", "commands", "transactions")},
    "opcounters": {
        "insert": Long(1),
        "query": Long(2),
        "update": Long(3),
        "delete": Long(4),
        "getmore": Long(5),
        "command": Long(6),
    },
    "opcountersRepl": {"insert": Long(1), "query": Long(2)},
    "queues": {"execution": {kind: {"out": 1, "available": 127, "totalTickets": 128} for kind in ("read", "write")}},
    "storageEngine": {"name": "wiredTiger", "persistent": True},
    "transactions": {"totalStarted": Long(4), "commitTypes": {"noShards": {"initiated": Long(1)}}},
    "wiredTiger": {
        "block-manager": {"bytes read": 4096, "bytes written": 8192, "blocks read": 3, "mapped bytes read": 5},
        "cache": {
            "bytes currently in the cache": 1000,
            "bytes read into cache": 10,
            "bytes written from cache": 20,
            "maximum bytes configured": 5000,
            "modified pages evicted": 2,
            "unmodified pages evicted": 3,
            "pages currently held in the cache": 12,
            "pages read into cache": 13,
            "pages written from cache": 14,
            "tracked dirty bytes in the cache": 15,
            "tracked dirty pages in the cache": 16,
            "percentage overhead": 8,
        },
        "log": {
            "log bytes written": 1,
            "log sync operations": 2,
            "log records compressed": 3,
            "log sync time duration (usecs)": 4,
        },
        "session": {"open cursor count": 5, "open session count": 6},
        "transaction": {"transactions begins": 7, "transactions committed": 8, "transaction checkpoint max time (msecs)": 9},
        "uri": "statistics:",
    },
}

DATA = {
    "start": Time(1700000100000),
    "serverStatus": {"start": Time(1700000100000), "end": Time(1700000100001), **COUNTED},
    "replSetGetStatus": STATUS,
    "local.oplog.rs.stats": {
        "count": 5,
        "size": Long(500),
        "storageStats": {"wiredTiger": {"cache": {"bytes read into cache": 3}}},
    },
    "systemMetrics": {"cpu": {"user_ms": Long(7)}, "disks": {"sda": {"reads": Long(5)}}, "memory": {"MemTotal_kb": Long(100)}},
    "end": Time(1700000100002),
}

SIZES: Document = {
    "ns": "shop.things",
    "host": "a:1",
    "latencyStats": {"reads": {"latency": Long(5), "ops": Long(2)}},
    "storageStats": {"size": 900, "count": 6, "avgObjSize": 150, "nindexes": 1, "indexSizes": {"_id_": 20}, "capped": False},
}


def aggregate(command: Document) -> Document:
    """Handles the `aggregate` command."""
    steps = command["pipeline"]
    assert isinstance(steps, dict)
    match command["aggregate"], next(iter(steps["0"]), ""):
        case "things.of.all", "$collStats":
            return cursor(SIZES)
        case "things.of.all", "$indexStats":
            return cursor({"name": "_id_", "accesses": {"ops": Long(5), "since": Time(0)}, "building": False})
        case "chunks", "$group":
            return cursor({"_id": "s1", "count": 3}) if "count" in steps["0"]["$group"] else cursor({"n": 3})
        case "chunks", "$match" if steps["0"]["$match"]:
            # The two clients use different field names for the same value.
            return cursor({"_id": "s1", "count": 3, "shard": "s1", "nChunks": 3})
        case "databases" | "shards" | "collections" | "chunks", _:
            return cursor({"_id": 1, "n": 3})
        case "changelog", _:
            return cursor({"_id": {"event": "moveChunk", "note": "aborted"}, "count": 2.0})
    return cursor()


COMMANDS: dict[str, Document | Callable[[Document], Document]] = {
    "ping": {},
    "endSessions": {},
    "getCmdLineOpts": {"argv": ["mongod"], "parsed": {"security": {"enableEncryption": True, "vault": {}}}},
    "replSetGetConfig": {"config": CONFIG},
    "replSetGetStatus": STATUS,
    "getDiagnosticData": {"data": {"common": DATA, "shard": {}}},
    "buildInfo": {"version": "8.0.4", "modules": ["enterprise"]},
    "getParameter": {"featureCompatibilityVersion": {"version": "8.0"}},
    "balancerStatus": {"mode": "full", "inBalancerRound": False},
    # A filter excludes the system databases.
    "listDatabases": lambda command: {"databases": [{"name": "admin"}][: not command.get("filter")] + [{"name": "shop"}]},
    "listCollections": cursor({"name": "things.of.all", "type": "collection"}, {"name": "system.views", "type": "collection"}),
    "dbStats": {
        "db": "shop",
        "collections": Long(2),
        "objects": Long(9),
        "dataSize": 1000.0,
        "indexes": Long(2),
        "indexSize": 40.0,
    },
    "top": {"totals": {"note": "all times in microseconds", "shop.things": {"total": {"time": 40, "count": 2}}}},
    "currentOp": {
        "inprog": [{"opid": 5, "op": "query", "ns": "shop.things", "desc": "conn1", "microsecs_running": Long(70000000)}]
    },
    "aggregate": aggregate,
}


def find(command: Document) -> Document:
    """Handles the `find` command."""
    match command["find"]:
        case "oplog.rs":
            return cursor({"ts": Stamp(1700000000)})
        case "collections" if "admin" not in str(command["filter"]):
            return cursor({"_id": "shop.things", "timestamp": Stamp(1), "uuid": "u"})
    return cursor()


class Server(ThreadingTCPServer):
    """A mock server of one kind."""

    def __init__(self, kind: str) -> None:
        super().__init__(("127.0.0.1", 0), Client)
        address = f"127.0.0.1:{self.server_address[1]}"
        of_set = {"setName": "rs0", "hosts": [address], "me": address, "primary": address}
        self.responses = COMMANDS | {"find": find}
        match kind:
            case "primary":
                self.hello: Document = {"ismaster": True, "isWritablePrimary": True, **of_set}
            case "arbiter":
                self.hello = {"ismaster": False, "secondary": False, "arbiterOnly": True, "arbiters": [address], **of_set}
                self.responses = {"ping": {}, "endSessions": {}, "buildInfo": COMMANDS["buildInfo"]}
            case "standalone":
                self.hello = {"ismaster": True, "isWritablePrimary": True}
                no = error_response(76, "NoReplicationEnabled")
                self.responses |= {"replSetGetConfig": no, "replSetGetStatus": no}
            case _:
                self.hello = {"ismaster": True, "isWritablePrimary": True, "msg": "isdbgrid"}
                no = error_response(59, "CommandNotFound")
                raw = {"s1/a:1,b:1": {"db": "shop", "dataSize": 500, "indexes": 2, "indexSize": 20, "collections": 1}}
                self.responses |= {"replSetGetConfig": no, "replSetGetStatus": no, "dbStats": {"db": "shop", "raw": raw}}

    def respond(self, command: Document) -> Document:
        """Returns the response to a command."""
        name = next(iter(command))
        if name.lower() in ("hello", "ismaster"):
            return {**self.hello, **HELLO, "ok": 1.0}
        response = self.responses.get(name, error_response(59, "CommandNotFound"))
        return {"ok": 1.0} | (response(command) if callable(response) else response)


class Client(StreamRequestHandler):
    """Handles commands in the legacy and current wire formats."""

    def handle(self) -> None:
        """Responds until the client disconnects."""
        while len(head := self.rfile.read(16)) == 16:
            length, number, _, kind = struct.unpack("<iiii", head)
            body = self.rfile.read(length - 16)
            is_old = kind == 2004
            start = body.index(0, 4) + 9 if is_old else 5
            assert isinstance(self.server, Server)
            response = encode(self.server.respond(decode(body[start:])))
            before = struct.pack("<iqii", 8, 0, 0, 1) if is_old else bytes(5)
            head = struct.pack("<iiii", 16 + len(before) + len(response), 1, number, 1 if is_old else 2013)
            self.wfile.write(head + before + response)
