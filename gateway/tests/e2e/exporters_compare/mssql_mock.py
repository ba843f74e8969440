"""A mock SQL Server: the wire protocol, with fixed results for its queries."""

import struct
from dataclasses import dataclass
from socketserver import StreamRequestHandler


def wide(text: str) -> bytes:
    """Encodes text as UTF-16."""
    return text.encode("utf-16-le")


@dataclass
class Column:
    """The name, values and encoding of a column."""

    name: str
    kind: bytes
    values: list[bytes]

    def head(self) -> bytes:
        """Returns the column's metadata."""
        return bytes(6) + self.kind + bytes([len(self.name)]) + wide(self.name)


def numbers(name: str, values: list[int]) -> Column:
    """Returns an integer column."""
    return Column(name, b"\x26\x08", [b"\x08" + struct.pack("<q", value) for value in values])


def texts(name: str, values: list[str | None]) -> Column:
    """Returns a text column."""
    sent = [b"\xff\xff" if value is None else struct.pack("<H", len(wide(value))) + wide(value) for value in values]
    return Column(name, b"\xe7\x00\x02" + bytes(5), sent)


def table(*columns: Column) -> bytes:
    """Encodes a result set."""
    head = b"\x81" + struct.pack("<H", len(columns)) + b"".join(column.head() for column in columns)
    rows = zip(*(column.values for column in columns), strict=True)
    body = b"".join(b"\xd1" + b"".join(row) for row in rows)
    return head + body + done(0x10, len(columns[0].values))


def done(status: int, rows: int = 0) -> bytes:
    """Encodes a DONE token."""
    return b"\xfd" + struct.pack("<HHQ", status, 0, rows)


def error_response(why: str) -> bytes:
    """Encodes an error response."""
    error = struct.pack("<IBB", 208, 1, 16) + struct.pack("<H", len(why)) + wide(why) + b"\0\0" + struct.pack("<I", 1)
    return b"\xaa" + struct.pack("<H", len(error)) + error + done(2)


RESPONSES = {
    "numbers": table(
        Column("whole", b"\x38", [struct.pack("<i", -7)]),
        numbers("long", [1 << 40]),
        Column("part", b"\x6c\x09\x12\x03", [b"\x09\x00" + struct.pack("<Q", 12345)]),
        Column("money", b"\x6e\x08", [b"\x08" + struct.pack("<iI", 1, 5)]),
        Column("real", b"\x6d\x08", [b"\x08" + struct.pack("<d", 0.25)]),
        Column("bit", b"\x68\x01", [b"\x00"]),
    ),
    "texts": table(
        texts("wide", ["größer", "b"]),
        Column("plain", b"\xa7\x10\x00" + b"\x09\x04\xd0\x00\x34", [b"\x02\x00ab", b"\x00\x00"]),
        texts("none", [None, "x"]),
        numbers("n", [3, 4]),
    ),
    "many": table(texts("name", [f"name {number}" for number in range(2000)]), numbers("n", list(range(2000)))),
}


class Client(StreamRequestHandler):
    """Handles a connection, and accepts any login."""

    def handle(self) -> None:
        """Responds until the client disconnects."""
        while len(head := self.rfile.read(8)) == 8:
            kind, status, length = struct.unpack(">BBH", head[:4])
            body = self.rfile.read(length - 8)
            while not status & 1:
                _, status, length = struct.unpack(">BBH", self.rfile.read(8)[:4])
                body += self.rfile.read(length - 8)
            self.send(self.respond(kind, body))

    def respond(self, kind: int, body: bytes) -> bytes:
        """Returns the response to a message."""
        match kind:
            case 0x12:
                # The server version, and no support for encryption.
                return bytes([0, 0, 11, 0, 6, 1, 0, 17, 0, 1, 0xFF, 16, 0, 0, 0, 0, 0, 2])
            case 0x10:
                name = "SQL Server"
                ack = b"\x01\x74\x00\x00\x04" + bytes([len(name)]) + wide(name) + b"\x10\x00\x00\x00"
                return b"\xad" + struct.pack("<H", len(ack)) + ack + done(0)
            case 0x01 | 0x03:
                # The query text arrives directly or as a procedure argument.
                name = next((query for query in (*RESPONSES, "wrong") if wide(query) in body), "")
                if name == "wrong":
                    return error_response("Invalid object name.")
                return RESPONSES.get(name, table(numbers("n", [1])))
        raise AssertionError(f"a message of the kind {kind}")

    def send(self, message: bytes) -> None:
        """Sends packets of 4096 bytes at most."""
        parts = [message[at : at + 4088] for at in range(0, len(message), 4088)]
        for number, part in enumerate(parts, 1):
            head = struct.pack(">BBHHBB", 4, number == len(parts), len(part) + 8, 0, number % 256, 0)
            self.wfile.write(head + part)
