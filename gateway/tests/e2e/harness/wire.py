"""A minimal protobuf and snappy encoder and decoder for the checks."""

import struct


def varint(number):
    number &= (1 << 64) - 1
    out = b""
    while number > 0x7F:
        out += bytes([number & 0x7F | 0x80])
        number >>= 7
    return out + bytes([number])


def field(number, content):
    return varint(number << 3 | 2) + varint(len(content)) + content


def double(number, value):
    return varint(number << 3 | 1) + struct.pack("<d", value)


def label(name, value):
    """One label of remote write 1.0."""
    return field(1, field(1, name.encode()) + field(2, value.encode()))


def sample(value, timestamp):
    return field(2, double(1, value) + varint(2 << 3) + varint(timestamp))


def exemplar(trace, value, timestamp):
    return field(3, label("trace_id", trace) + double(2, value) + varint(3 << 3) + varint(timestamp))


def histogram(count, total, timestamp):
    """All observations in the first bucket of schema 0."""
    body = varint(1 << 3) + varint(count) + double(3, total)
    body += field(11, varint(2 << 3) + varint(1)) + field(12, varint(count << 1))
    return field(4, body + varint(15 << 3) + varint(timestamp))


def snappy(plain):
    """Encodes a snappy block with only literals."""
    out = bytearray(varint(len(plain)))
    for start in range(0, len(plain), 60):
        piece = plain[start : start + 60]
        out += bytes([(len(piece) - 1) << 2]) + piece
    return bytes(out)


def read_varint(data, at):
    """Returns a varint and the position after it."""
    number = shift = 0
    while True:
        byte = data[at]
        number |= (byte & 0x7F) << shift
        at, shift = at + 1, shift + 7
        if byte < 0x80:
            return number, at


def fields(message, wanted):
    """Returns the values of the length-delimited fields with the number `wanted`."""
    at, found = 0, []
    while at < len(message):
        key, at = read_varint(message, at)
        value, at = read_varint(message, at)
        if key & 7 == 2:
            if key >> 3 == wanted:
                found.append(message[at : at + value])
            at += value
    return found


def unsnap(block):
    """Decompresses a block of snappy."""
    _, at = read_varint(block, 0)
    out = bytearray()
    while at < len(block):
        tag = block[at]
        at += 1
        if tag & 3 == 0:
            length = tag >> 2
            if length >= 60:
                more = length - 59
                length = int.from_bytes(block[at : at + more], "little")
                at += more
            out += block[at : at + length + 1]
            at += length + 1
            continue
        if tag & 3 == 1:
            length, offset = (tag >> 2 & 7) + 4, (tag >> 5) << 8 | block[at]
            at += 1
        else:
            size = 2 if tag & 3 == 2 else 4
            length, offset = (tag >> 2) + 1, int.from_bytes(block[at : at + size], "little")
            at += size
        for _ in range(length):
            out.append(out[-offset])
    return bytes(out)
