"""Delays IPv4 packets, for kernels without netem: what is routed into the device `delay` comes back out later.

usage: delay_line.py MILLISECONDS...    one for each destination, by the third byte of its address
"""

import contextlib
import fcntl
import heapq
import itertools
import os
import select
import struct
import sys
import time

TUNSETIFF = 0x400454CA
IFF_TUN_NO_PI = 0x1001
PACKET_BYTES_MAX = 2048
DESTINATION_BYTE = 18
# Packets that are read between two looks at the clock.
READS_MAX = 64
HIGHEST_PRIORITY = -20


def main() -> None:
    # A real network does not slow down when the hubs are busy. At their priority, this process would wait behind them
    # until their connections time out, and the new handshakes would keep them busy. A container may forbid the change.
    with contextlib.suppress(PermissionError):
        os.setpriority(os.PRIO_PROCESS, 0, HIGHEST_PRIORITY)

    delays = [float(argument) / 1000 for argument in sys.argv[1:]]
    device = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK)
    fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", b"delay", IFF_TUN_NO_PI))
    waiting: list[tuple[float, int, bytes]] = []
    order = itertools.count()
    while True:
        select.select([device], [], [], max(0.0, waiting[0][0] - time.monotonic()) if waiting else None)
        now = time.monotonic()
        for _ in range(READS_MAX):
            try:
                packet = os.read(device, PACKET_BYTES_MAX)
            except BlockingIOError:
                break
            if packet[0] >> 4 == 4 and packet[DESTINATION_BYTE] < len(delays):
                heapq.heappush(waiting, (now + delays[packet[DESTINATION_BYTE]], next(order), packet))
        while waiting and waiting[0][0] <= now:
            os.write(device, heapq.heappop(waiting)[2])


if __name__ == "__main__":
    main()
