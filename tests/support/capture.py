"""capture.py INTERFACE MARKER COMMAND...

Runs a command while capturing an interface, or `any`. Prints `visible` or `absent` for the marker,
and the protocols seen on UDP port 4789. Exits with the command's status.
"""

import socket
import subprocess
import sys

ETH_P_ALL, SO_RCVBUFFORCE = 3, 33
# The first byte of the UDP payload: VXLAN's flags (RFC 7348), or WireGuard's message type.
PROTOCOLS = {8: "vxlan", 1: "wireguard", 2: "wireguard", 3: "wireguard", 4: "wireguard"}

capture = socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM, socket.htons(ETH_P_ALL))
capture.setsockopt(socket.SOL_SOCKET, SO_RCVBUFFORCE, 256 << 20)
if sys.argv[1] != "any":
    capture.bind((sys.argv[1], ETH_P_ALL))
status = subprocess.run(sys.argv[3:], timeout=600).returncode
capture.setblocking(False)
visible, protocols = False, set()
for _ in range(1_000_000):
    try:
        packet = capture.recv(1 << 17)
    except BlockingIOError:
        break
    visible |= sys.argv[2].encode() in packet
    if len(packet) > 28 and packet[0] == 0x45 and packet[9] == 17 and int.from_bytes(packet[22:24], "big") == 4789:
        protocols.add(PROTOCOLS.get(packet[28], "unknown"))
print("visible" if visible else "absent", *sorted(protocols))
sys.exit(status)
