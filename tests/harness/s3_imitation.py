"""A minimal S3 server that records requests, for the headers that SeaweedFS does not enforce."""

import hashlib
import re
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qsl, unquote, urlsplit
from xml.sax.saxutils import escape

from .process import STARTED

MODIFIED = "2027-01-01T00:00:00.000Z"


def etag(content):
    return f'"{hashlib.md5(content).hexdigest()}"'


class Imitation:
    """Keeps objects in memory by `bucket/key`.

    `check(method, headers)` may return (status, code, message) to reject a request.
    """

    def __init__(self):
        self.objects, self.uploads, self.check = {}, {}, lambda method, headers: None
        imitation = self

        class Handler(BaseHTTPRequestHandler):
            protocol_version, disable_nagle_algorithm = "HTTP/1.1", True

            def handle_request(self):
                body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
                status, headers, content = imitation._respond(self.command, urlsplit(self.path), self.headers, body)
                self.send_response(status)
                for name, value in (headers | {"Content-Length": len(content)}).items():
                    self.send_header(name, value)
                self.end_headers()
                self.wfile.write(content)

            do_GET = do_PUT = do_DELETE = handle_request

            def log_message(self, *_):
                pass

        self.server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self.server.handle_error = lambda *_: None
        self.endpoint = f"http://127.0.0.1:{self.server.server_port}"
        threading.Thread(target=self.server.serve_forever, args=(0.05,), daemon=True).start()
        STARTED.append(self)

    def _respond(self, method, url, headers, body):
        def error(status, code, message):
            return status, {}, f"<Error><Code>{code}</Code><Message>{message}</Message></Error>".encode()

        signed = re.search(r"SignedHeaders=([^,]*)", headers["Authorization"])[1].split(";")
        if any(name.lower().startswith("x-amz-") and name.lower() not in signed for name in headers):
            return error(403, "AccessDenied", "There were headers present in the request which were not signed")
        if rejection := self.check(method, headers):
            return error(*rejection)
        name, query = unquote(url.path).strip("/"), dict(parse_qsl(url.query))
        if "list-type" in query:
            return 200, {}, self._list(name, query.get("prefix", ""), query.get("start-after", ""))
        if method == "PUT":
            self.objects[name], self.uploads[name] = body, headers
            return 200, {"ETag": etag(body)}, b""
        if method == "DELETE":
            self.objects.pop(name, None)
            return 204, {}, b""
        if (content := self.objects.get(name)) is None:
            return error(404, "NoSuchKey", "The key does not exist")
        found = {"ETag": etag(content), "Last-Modified": "Fri, 01 Jan 2027 00:00:00 GMT"}
        if "Range" not in headers:
            return 200, found, content
        first, last = map(int, re.findall(r"\d+", headers["Range"]))
        return 206, found | {"Content-Range": f"bytes {first}-{last}/{len(content)}"}, content[first : last + 1]

    def _list(self, bucket, prefix, after):
        found = {name.split("/", 1)[1]: content for name, content in self.objects.copy().items() if name.startswith(f"{bucket}/{prefix}")}
        entries = (
            f"<Contents><Key>{escape(key)}</Key><Size>{len(content)}</Size><ETag>{etag(content)}</ETag><LastModified>{MODIFIED}</LastModified></Contents>"
            for key, content in sorted(found.items())
            if key > after
        )
        return f"<ListBucketResult>{''.join(entries)}</ListBucketResult>".encode()

    def close(self):
        self.server.shutdown()
        self.server.server_close()
        STARTED.remove(self)

    def logs(self):
        return {}
