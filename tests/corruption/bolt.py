"""Reads the buckets of a bbolt file, the format of backups, independently of the product's reader."""

import struct

BRANCH = 1


def items(data, page_bytes, at):
    """(key, value) of the tree whose root page starts at an offset."""
    flags, count = struct.unpack_from("<HH", data, at + 8)
    for element in range(at + 16, at + 16 + 16 * count, 16):
        if flags & BRANCH:
            yield from items(data, page_bytes, struct.unpack_from("<Q", data, element + 8)[0] * page_bytes)
        else:
            _, position, key_bytes, value_bytes = struct.unpack_from("<4I", data, element)
            value = element + position + key_bytes
            yield data[element + position:value], data[value:value + value_bytes]


def buckets(data):
    """{name: [(key, value), ...]}. Both meta pages of a backup name the same root."""
    page_bytes, _, root = struct.unpack_from("<IIQ", data, 24)
    found = {}
    for name, value in items(data, page_bytes, root * page_bytes):
        page = struct.unpack_from("<Q", value)[0]  # 0: the bucket is inline
        found[name] = list(items(data, page_bytes, page * page_bytes) if page else items(value, page_bytes, 16))
    return found
