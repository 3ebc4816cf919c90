"""Reads bolt files, WAL frames and protobuf, independently of the product."""

import struct

PAGE = 4096
BRANCH, LEAF = 1, 2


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
