"""Servers that respond in place of a host's member, with given responses."""

import contextlib
import http.server
import socketserver
import ssl
import threading


class Server(socketserver.ThreadingTCPServer):
    allow_reuse_address = True


@contextlib.contextmanager
def serves(host, pages, is_admin=False, port=None):
    """At the admin socket, or at `port` or the client port with the host's certificate."""
    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            self.rfile.read(int(self.headers.get("Content-Length", 0)))
            body = pages.get(self.path, "").encode()
            self.send_response(200 if self.path in pages else 404)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        do_POST = do_GET

        def log_message(self, *_):
            pass

    if is_admin:
        (host.root / "run/conclave").mkdir(parents=True, exist_ok=True)
        server = socketserver.ThreadingUnixStreamServer(str(host.root / "run/conclave/admin.sock"), Handler)
    else:
        server = Server((host.address, port or host.estate.client_port), Handler)
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(*host.files[1:])
        server.socket = context.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
    server.handle_error = lambda *_: None
    with server:
        threading.Thread(target=server.serve_forever, args=(0.1,), daemon=True).start()
        try:
            yield
        finally:
            server.shutdown()


def serve_readiness(host, port, paths=("/readyz",)):
    class Ready(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            self.send_response(200 if self.path in paths else 404)
            self.send_header("Content-Length", "0")
            self.end_headers()

        def log_message(self, *_):
            pass
    server, context = http.server.HTTPServer((host.address, port), Ready), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(*host.files[1:])
    server.socket = context.wrap_socket(server.socket, server_side=True)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return server
