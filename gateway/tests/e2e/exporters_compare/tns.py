"""A mock Oracle Database 19: the wire protocol with the version 12 login, and SQLite for queries.

Requires openssl. A query that contains `pause` hangs until the client cancels it.
"""

import hashlib
import os
import re
import sqlite3
import struct
import subprocess
import time
from decimal import Decimal
from socketserver import StreamRequestHandler, ThreadingTCPServer

CONNECT, ACCEPT, REFUSE, DATA, MARKER = 1, 2, 4, 6, 12
RESET = b"\x01\x00\x02"
PACKET_BYTES = 8192
UTF8 = 873
NO_DATA = (1403, "no data found")
ROUNDS = 4096

Value = str | float | None


def number(value: int) -> bytes:
    """Encodes a length-prefixed integer."""
    length = (value.bit_length() + 7) // 8
    return bytes([length]) + value.to_bytes(length, "big")


def sized(data: bytes) -> bytes:
    """Encodes length-prefixed bytes."""
    return bytes([len(data)]) + data if len(data) <= 252 else b"\xfe" + number(len(data)) + data + b"\0"


def twice_sized(text: str) -> bytes:
    """Encodes text with both forms of length prefix."""
    data = text.encode()
    return number(len(data)) + (sized(data) if data else b"")


def decimal(value: float) -> bytes:
    """Encodes a NUMBER: an exponent and base-100 digits."""
    if value == 0:
        return b"\x80"
    rest = abs(Decimal(repr(value)))
    exponent = rest.adjusted() // 2
    rest, digits = rest.scaleb(-2 * exponent), []
    while rest:
        digits.append(int(rest))
        rest = (rest - int(rest)) * 100
    if value > 0:
        return bytes([193 + exponent, *(digit + 1 for digit in digits)])
    return bytes([62 - exponent, *(101 - digit for digit in digits), 102])


def end(cursor: int = 0, error: tuple[int, str] = (0, "")) -> bytes:
    """Encodes the final status of a call."""
    code, words = error
    text = sized(f"ORA-{code:05}: {words}\n".encode()) if code else b""
    return b"\x04" + bytes(3) + number(code) + bytes(2) + number(cursor) + bytes(21) + number(code) + b"\0" + text


def pairs(values: dict[str, str]) -> bytes:
    """Encodes the key-value pairs of a login response."""
    kinds = {"AUTH_VFR_DATA": 18453}
    listed = (twice_sized(key) + twice_sized(value) + number(kinds.get(key, 0)) for key, value in values.items())
    return b"\x08" + number(len(values)) + b"".join(listed) + end()


def described(names: list[str], rows: list[tuple[Value, ...]]) -> bytes:
    """Encodes column descriptions: VARCHAR2 for text and NUMBER otherwise."""
    columns = b""
    for at, name in enumerate(names):
        is_text = any(isinstance(row[at], str) for row in rows)
        columns += bytes([1 if is_text else 2, 0, 0, 0]) + number(4000 if is_text else 22) + bytes(4)
        columns += number(UTF8) + b"\x01" + number(4000) if is_text else bytes(3)
        columns += bytes([0, 1, len(name)]) + twice_sized(name.upper()) + bytes(2) + number(at) + b"\0"
    return b"\x10\0\0" + number(len(names)) + b"\0" + columns + bytes(6)


def aes(key: bytes, data: bytes, way: str) -> bytes:
    """Encrypts (-e) or decrypts (-d)."""
    command = ["openssl", "enc", "-aes-256-cbc", way, "-nopad", "-K", key.hex(), "-iv", "0" * 32]
    return subprocess.run(command, input=data, capture_output=True, check=True).stdout


class Reader:
    """Reads a client message."""

    def __init__(self, data: bytes) -> None:
        self.rest = data

    def take(self, count: int) -> bytes:
        """The next bytes."""
        taken, self.rest = self.rest[:count], self.rest[count:]
        return taken

    def number(self) -> int:
        """The next whole number."""
        return int.from_bytes(self.take(self.take(1)[0]), "big")

    def value_of(self, key: str) -> bytes:
        """Returns the hex-encoded value of a login key."""
        value = Reader(self.rest.partition(sized(key.encode()))[2])
        value.number()
        return bytes.fromhex(value.take(value.take(1)[0]).decode())


class Server(ThreadingTCPServer):
    """A database with one service and one user."""

    daemon_threads = True

    def __init__(self, service: str, user: str, password: str, tables: str) -> None:
        super().__init__(("127.0.0.1", 0), Session)
        self.service, self.user, self.password, self.tables = service, user, password, tables
        self.logins = self.denied = self.cancelled = 0
        self.denial_seconds = 0.0
        self.asked: list[str] = []


class Session(StreamRequestHandler):
    """A client session."""

    server: Server

    def handle(self) -> None:
        """Responds until the client disconnects."""
        self.is_accepted = False
        self.salt, self.key_salt, self.half_key = os.urandom(16), os.urandom(16), os.urandom(32)
        self.rows: list[tuple[Value, ...]] = []
        self.database = sqlite3.connect(":memory:")
        self.database.executescript(f"CREATE TABLE dual AS SELECT 'X' AS dummy; {self.server.tables}")
        self.database.create_function("sys_context", 2, lambda _, name: {"CON_ID": "3"}.get(name, "FALSE"))
        self.database.create_function("substrb", 3, lambda text, start, count: text[start - 1 :][:count])
        try:
            self.accept()
            while message := self.receive()[1][2:]:
                self.send_data(self.answer(message))
        except (EOFError, ConnectionError):
            return

    def receive(self) -> tuple[int, bytes]:
        """The kind and the content of a packet."""
        head = self.rfile.read(8)
        if len(head) < 8:
            raise EOFError
        return head[4], self.rfile.read(int.from_bytes(head[: 4 if self.is_accepted else 2], "big") - 8)

    def send(self, kind: int, content: bytes) -> None:
        """Sends a packet."""
        length = struct.pack(">I" if self.is_accepted else ">H2x", len(content) + 8)
        self.wfile.write(length + bytes([kind, 0, 0, 0]) + content)

    def send_data(self, message: bytes) -> None:
        """Sends a message, in as many packets as it needs."""
        for at in range(0, len(message), PACKET_BYTES - 10):
            self.send(DATA, bytes(2) + message[at : at + PACKET_BYTES - 10])

    def accept(self) -> None:
        """Performs the listener's handshake."""
        kind, asked = self.receive()
        assert kind == CONNECT, kind
        if b"(DESCRIPTION" not in asked:
            asked = self.receive()[1]
        if f"(SERVICE_NAME={self.server.service})".encode() not in asked:
            why = b"(DESCRIPTION=(ERR=12514))"
            self.send(REFUSE, struct.pack(">2xH", len(why)) + why)
            raise EOFError
        self.send(ACCEPT, struct.pack(">7H10x2I5xI", 318, 1, 0, 0, 256, 0, 49, PACKET_BYTES, PACKET_BYTES, 0))
        self.is_accepted = True

    def answer(self, message: bytes) -> bytes:
        """Returns the response to a message."""
        if message[0] == 1:
            return self.capabilities()
        if message[0] == 2:
            # A client that sent its time zone expects the server's.
            wants_zone = message[8 + message[6] + 1] == 1
            return b"\x02" + (bytes([128, 0, 0, 0, 60, 60, 60, 128, 0, 0, 0]) if wants_zone else b"") + bytes(2)
        call = Reader(message)
        while call.rest.startswith(b"\x11\x69"):
            # Cursors to close.
            call.take(4)
            for _ in range(call.number()):
                call.number()
        match call.take(3)[1]:
            case 118:
                return self.challenge()
            case 115:
                return self.log_in(call)
            case 59:
                return b"\x08" + twice_sized("Oracle") + number(19 << 24) + b"\x09\0\0"
            case 94:
                return self.execute(call)
            case 5:
                call.number()
                return self.fetch(call.number())
        return b"\x09\0\0"

    def capabilities(self) -> bytes:
        """Returns the server's version and capabilities."""
        compiled = bytearray(45)
        compiled[4], compiled[7], compiled[15], compiled[16], compiled[27], compiled[37] = 0xEF, 12, 1, 1, 1, 32
        formats = bytes(9) + struct.pack(">H", 2000)
        head = b"\x01\x06\0x86_64/Linux\0" + struct.pack("<HBH", UTF8, 1, 0) + struct.pack(">H", len(formats))
        return head + formats + sized(bytes(compiled)) + sized(bytes([2, 1, 0, 0, 0, 0, 0]))

    def password_key(self) -> bytes:
        """Returns the stored password verifier."""
        salt = self.salt + b"AUTH_PBKDF2_SPEEDY_KEY"
        derived = hashlib.pbkdf2_hmac("sha512", self.server.password.encode(), salt, ROUNDS)
        return hashlib.sha512(derived + self.salt).digest()[:32]

    def challenge(self) -> bytes:
        """The first step of a login."""
        return pairs(
            {
                "AUTH_SESSKEY": aes(self.password_key(), self.half_key, "-e").hex().upper(),
                "AUTH_VFR_DATA": self.salt.hex().upper(),
                "AUTH_PBKDF2_CSK_SALT": self.key_salt.hex().upper(),
                "AUTH_PBKDF2_VGEN_COUNT": str(ROUNDS),
                "AUTH_PBKDF2_SDER_COUNT": "3",
            }
        )

    def log_in(self, call: Reader) -> bytes:
        """The second step of a login."""
        halves = aes(self.password_key(), call.value_of("AUTH_SESSKEY"), "-d") + self.half_key
        key = hashlib.pbkdf2_hmac("sha512", halves.hex().upper().encode(), self.key_salt, 3, 32)
        padded = aes(key, call.value_of("AUTH_PASSWORD"), "-d")
        if padded[16 : -padded[-1]] != self.server.password.encode() or self.server.user.encode() not in call.rest:
            self.server.denied += 1
            time.sleep(self.server.denial_seconds)
            return end(error=(1017, "invalid username/password; logon denied"))
        self.server.logins += 1
        proof = aes(key, bytes(16) + b"SERVER_TO_CLIENT" + bytes([16] * 16), "-e").hex().upper()
        session = {"AUTH_SESSION_ID": "7", "AUTH_SERIAL_NUM": "1", "AUTH_VERSION_NO": str(19 << 24)}
        return pairs({**session, "AUTH_SVR_RESPONSE": proof})

    def execute(self, call: Reader) -> bytes:
        """Runs a statement and returns its first rows."""
        call.number(), call.number(), call.take(1)
        length = call.number()
        # Clients differ in the bytes between the statement's length and its text.
        before = bytes([length]) if length <= 252 else b"\xfe" + number(length)
        found = re.search(re.escape(before) + rb"(?=\s*[A-Za-z]{4})", call.rest)
        assert found, call.rest
        sql = call.rest[found.end() :][:length].decode()
        self.server.asked.append(sql)
        if "pause" in sql:
            while self.receive() != (MARKER, RESET):
                pass
            self.server.cancelled += 1
            self.send(MARKER, RESET)
            return end(error=(1013, "user requested cancel of current operation"))
        try:
            answer = self.database.execute(re.sub(r"(?i)FETCH FIRST (\d+) ROWS ONLY|where rownum <= (\d+)", r"LIMIT \1\2", sql))
        except sqlite3.Error as error:
            is_missing = "no such table" in str(error)
            return end(error=(942, "table or view does not exist") if is_missing else (900, str(error)))
        self.rows = answer.fetchall()
        return described([column[0] for column in answer.description], self.rows) + self.fetch(2)

    def fetch(self, count: int) -> bytes:
        """The next rows."""
        rows, self.rows = self.rows[:count], self.rows[count:]
        message = b"\x06\0" + number(len(rows[0])) + b"\0" + number(len(rows)) + bytes(3) if rows else b""
        for row in rows:
            values = (value.encode() if isinstance(value, str) else b"" if value is None else decimal(value) for value in row)
            message += b"\x07" + b"".join(map(sized, values))
        return message + end(1, NO_DATA if len(rows) < count else (0, ""))
