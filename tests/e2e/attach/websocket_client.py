"""Attaches to a container over a WebSocket, sends it a line, and prints its output: SOCKET CONTAINER."""

import socket
import sys

import websocket

connection = socket.socket(socket.AF_UNIX)
connection.connect(sys.argv[1])
url = f"ws://orc/containers/{sys.argv[2]}/attach/ws?stream=1&stdin=1&stdout=1&stderr=1"
client = websocket.create_connection(url, socket=connection)
client.send("go\n")
while data := client.recv():
    sys.stdout.buffer.write(data)
