"""Delays Ethernet frames, as the kernel may lack netem: delay_line.py DEVICE

A frame for the address 06:00:00:00:HH:LL is sent on after 0xHHLL milliseconds, to the host that its IP header names.
"""

import heapq
import itertools
import select
import socket
import sys
import time

ETH_P_IP, SOL_PACKET, PACKET_VNET_HDR, SO_RCVBUFFORCE = 0x0800, 263, 15, 33
VNET_BYTES = 10  # This header keeps large segments and unfinished checksums valid.
DELAYED, HOST, OWN = b"\6\0\0\0", b"\2\0\0\0\0", b"\2\0\0\0\1\0"
LAST_BYTE_OF_DESTINATION = VNET_BYTES + 14 + 19


def main(device):
    line = socket.socket(socket.AF_PACKET, socket.SOCK_RAW)
    line.setsockopt(SOL_PACKET, PACKET_VNET_HDR, 1)
    try:
        line.setsockopt(socket.SOL_SOCKET, SO_RCVBUFFORCE, 64 << 20)
    except PermissionError:
        line.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 64 << 20)  # as much as an ordinary user gets
    line.bind((device, ETH_P_IP))
    print("ready", flush=True)
    held, order = [], itertools.count()
    while True:
        if select.select([line], [], [], max(0, held[0][0] - time.monotonic()) if held else None)[0]:
            frame = bytearray(line.recv(1 << 17))
            if frame.startswith(DELAYED, VNET_BYTES):
                due = time.monotonic() + int.from_bytes(frame[VNET_BYTES + 4:VNET_BYTES + 6], "big") / 1000
                frame[VNET_BYTES:VNET_BYTES + 12] = HOST + bytes([frame[LAST_BYTE_OF_DESTINATION]]) + OWN
                heapq.heappush(held, (due, next(order), frame))
        if held and held[0][0] <= time.monotonic():
            line.send(heapq.heappop(held)[2])


if __name__ == "__main__":
    main(sys.argv[1])
