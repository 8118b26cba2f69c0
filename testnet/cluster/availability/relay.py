"""A TCP relay on loopback that can be cut like a cable: connections stay open, and nothing arrives."""

import contextlib
import socket
import threading


class Cable:
    """Carries any number of relays."""

    def __init__(self) -> None:
        self.connected = threading.Event()
        self.connected.set()

    def relay(self, target: int) -> int:
        """Returns a port that leads to `target`."""
        listener = socket.create_server(("127.0.0.1", 0))
        threading.Thread(target=self.accept, args=(listener, target), daemon=True).start()
        return int(listener.getsockname()[1])

    def accept(self, listener: socket.socket, target: int) -> None:
        while True:
            threading.Thread(target=self.connect, args=(listener.accept()[0], target), daemon=True).start()

    def connect(self, client: socket.socket, target: int) -> None:
        self.connected.wait()
        with contextlib.suppress(OSError), client, socket.create_connection(("127.0.0.1", target)) as server:
            back = threading.Thread(target=self.pump, args=(server, client), daemon=True)
            back.start()
            self.pump(client, server)
            back.join()

    def pump(self, source: socket.socket, sink: socket.socket) -> None:
        with contextlib.suppress(OSError):
            sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while data := source.recv(1 << 16):
                self.connected.wait()
                sink.sendall(data)
        self.connected.wait()
        with contextlib.suppress(OSError):
            sink.shutdown(socket.SHUT_RDWR)
