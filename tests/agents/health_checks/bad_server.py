"""Web server at port 80 whose paths name its faults, and a name server that never answers."""

import socket
import socketserver
import time

OK = b"HTTP/1.1 200 OK\r\n"
# For each path: the first bytes, those that are then repeated forever, and the pause between the repetitions.
REPLIES = {
    b"/hang": (b"", b"", 60),
    b"/drip": (OK, b"x", 0.05),
    b"/flood": (OK, b"X: y\r\n" * 999, 0),
    b"/interim": (b"", b"HTTP/1.1 100 Continue\r\n\r\n" * 99, 0),
    b"/hints": (b"HTTP/1.1 103 Early Hints\r\n\r\n" + OK + b"\r\n", b"", 60),
    b"/late": (OK + b"Content-Length: 9\r\n\r\n", b"", 60),
    b"/endless": (OK + b"\r\n", b"x" * 9999, 0),
    b"/ssh": (b"SSH-2.0\r\n", b"", 60),
    b"/odd": (b"HTTP/1.1 302 Go\r\nLocation: /\xc2\x9b2J\r\n\r\n", b"", 60),
}


class Handler(socketserver.BaseRequestHandler):
    def handle(self) -> None:
        path = self.request.recv(4096).split()[1]
        if path == b"/close":
            return
        first, repeated, pause = REPLIES[path]
        self.request.sendall(first)
        while True:
            self.request.sendall(repeated)
            time.sleep(pause)


name_server = socket.socket(type=socket.SOCK_DGRAM)
name_server.bind(("127.0.0.1", 53))
socketserver.ThreadingTCPServer.request_queue_size = 64
socketserver.ThreadingTCPServer(("127.0.0.1", 80), Handler).serve_forever()
