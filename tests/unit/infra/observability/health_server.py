"""Stop a server that `serve_health` started."""

import socket
from socketserver import TCPServer


def stop(server: TCPServer) -> None:
    """Shut the socket down first: otherwise the server checks for a shutdown only twice a second."""
    server.socket.shutdown(socket.SHUT_RDWR)
    server.shutdown()
    server.server_close()
