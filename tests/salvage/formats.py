"""Reads bolt files, WAL frames and protobuf, independently of the product."""

import struct

PAGE = 4096
BRANCH, LEAF = 1, 2
ENTRY, HARD_STATE = 2, 3


def varint(data, at):
    value = shift = 0
    while True:
        value, shift, at = value | (data[at] & 127) << shift, shift + 7, at + 1
        if data[at - 1] < 128:
            return value, at


def fields(data):
    at, found = 0, {}
    while at < len(data):
        tag, at = varint(data, at)
        value, at = varint(data, at)
        if tag & 7:
            value, at = bytes(data[at:at + value]), at + value
        found[tag >> 3] = value
    return found


def meta(db):
    """Of the newer meta page: its transaction, its own page, the root, and the pages in use."""
    both = [(page, struct.unpack_from("<5Q", db, page * PAGE + 32)) for page in (0, 1)]
    return max((words[4], page, words[0], words[3]) for page, words in both)


def header(db, page):
    """Type, number of elements, overflow pages."""
    return struct.unpack_from("<HHI", db, page * PAGE + 8)


def elements(db, page):
    kind, count, _ = header(db, page)
    for at in range(page * PAGE + 16, page * PAGE + 16 * (count + 1), 16):
        if kind == BRANCH:
            yield None, struct.unpack_from("<Q", db, at + 8)[0]
        else:
            _, start, key, value = struct.unpack_from("<4I", db, at)
            middle = at + start + key
            yield bytes(db[at + start:middle]), bytes(db[middle:middle + value])


def tree(db, page, kind):
    """The pages of one type below a root, in order."""
    own = header(db, page)[0]
    below = [found for _, child in elements(db, page) for found in tree(db, child, kind)] if own == BRANCH else []
    return [page] * (own == kind) + below


def entries(db, root):
    return dict(element for page in tree(db, root, LEAF) for element in elements(db, page))


def bucket_root(db, name):
    return struct.unpack_from("<Q", entries(db, meta(db)[2])[name])[0]


def bucket(db, name):
    root = bucket_root(db, name)
    return entries(db, root) if root else entries(entries(db, meta(db)[2])[name][16:], 0)


def state(db):
    """Key: (value, create revision, mod revision, version, lease)."""
    keys = {}
    for revision, message in bucket(db, b"key").items():
        if not message:  # the mark of a bump
            continue
        record = fields(message)
        keys[record[1]] = (record.get(5, b""), *(record.get(number, 0) for number in (2, 3, 4, 6)))
        if len(revision) == 18:
            del keys[record[1]]
    return keys


def frames(log):
    """The start and the end of each frame."""
    at = 0
    while at + 8 <= len(log) and (word := struct.unpack_from("<Q", log, at)[0]):
        start, at = at, at + 8 + ((word & (1 << 56) - 1) + 7) // 8 * 8
        yield start, at


def fnv(data):
    value = 0xcbf29ce484222325
    for byte in data:
        value = (value ^ byte) * 0x100000001b3 % 2**64
    return value


def as_varint(value):
    return bytes([value]) if value < 128 else bytes([value & 127 | 128]) + as_varint(value >> 7)


def as_field(number, value):
    if isinstance(value, int):
        return as_varint(number << 3) + as_varint(value)
    return as_varint(number << 3 | 2) + as_varint(len(value)) + value


def written(segment):
    """A WAL file without the zeros at its end."""
    log = bytearray()
    with open(segment, "rb") as file:
        while (block := file.read(1 << 18)) != bytes(len(block)):
            log += block
    return log


def records(log):
    """The start, the type and the content of each WAL record. etcd may be in the middle of the last."""
    for start, end in frames(log):
        try:
            record = fields(log[start + 8:start + 8 + int.from_bytes(log[start:start + 7], "little")])
            if end <= len(log):
                yield start, record[1], fields(record[3]) if record[1] in (ENTRY, HARD_STATE) else {}
        except (IndexError, KeyError):
            return


def raft_log(directory):
    """The entries that no later one has replaced, by their index, and the last recorded commit."""
    found, commit = {}, 0
    for segment in sorted(directory.glob("member/wal/*.wal")):
        for _, kind, content in records(written(segment)):
            if kind == ENTRY:
                while found and next(reversed(found)) >= content[3]:
                    found.popitem()
                found[content[3]] = content.get(4, b"")[:1000]
            elif kind == HARD_STATE:
                commit = content.get(3, 0)
    return found, commit
