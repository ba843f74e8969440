"""A mock Kubernetes API server that lists, gets and watches the objects it was given, without authorization."""

import collections
import http.server
import itertools
import json
import ssl
import threading
import urllib.parse

EVENTS = 50_000  # that are kept for watches


def place(path):
    """Splits a path into the kind's cluster-wide path, the namespace and the remainder."""
    parts = path.strip("/").split("/")
    begin = 2 if parts[0] == "api" else 3
    root, rest, space = parts[:begin], parts[begin:], None
    if len(rest) > 2 and rest[0] == "namespaces":
        space, rest = rest[1], rest[2:]
    return "/" + "/".join(root + rest[:1]), space, rest[1:]


def selected(thing, query, space):
    """Returns whether an object matches a query. Only `name=value` label selectors are supported."""
    metadata, spec = thing["metadata"], thing.get("spec", {})
    if space and metadata.get("namespace") != space:
        return False
    known = {
        "metadata.name": metadata["name"],
        "metadata.namespace": metadata.get("namespace"),
        "spec.nodeName": spec.get("nodeName"),
    }
    for parameter, values in (("fieldSelector", known), ("labelSelector", metadata.get("labels", {}))):
        for part in query.get(parameter, "").split(","):
            name, mark, value = part.partition("=")
            if mark and not name.endswith("!") and values.get(name) != value.lstrip("="):
                return False
    return True


class Handler(http.server.BaseHTTPRequestHandler):
    """Handles requests from the state in `standin`."""

    protocol_version = "HTTP/1.1"
    standin = None

    def do_GET(self):
        url = urllib.parse.urlparse(self.path)
        query = dict(urllib.parse.parse_qsl(url.query))
        kind, space, behind = place(url.path)
        if len(behind) > 1 or not url.path.startswith(("/api/", "/apis/")):
            return self.answer(200, b"asked 1\n", "text/plain")
        if query.get("watch") in ("1", "true"):
            return self.watch(kind, space, query)
        if behind:
            thing, text = self.standin.objects[kind].get(f"{space or ''}/{behind[0]}", (None, ""))
            status = {"kind": "Status", "status": "Failure", "reason": "NotFound", "code": 404, "message": url.path}
            return self.answer(200 if thing else 404, text.encode() or json.dumps(status).encode())
        return self.answer(200, self.standin.page(kind, space, query).encode())

    def answer(self, status, body, kind="application/json"):
        self.send_response(status)
        self.send_header("Content-Type", kind)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def watch(self, kind, space, query):
        self.send_response(200)
        self.send_header("Content-Type", "application/json")
        self.send_header("Transfer-Encoding", "chunked")
        self.end_headers()
        seen = int(query.get("resourceVersion") or 0)
        self.standin.watches[kind] += 1
        try:
            while True:
                texts, seen = self.standin.since(seen, kind, space, query)
                body = "".join(texts).encode()
                if body:
                    self.wfile.write(f"{len(body):x}\r\n".encode() + body + b"\r\n")
                    self.wfile.flush()
        except OSError:
            self.close_connection = True
        finally:
            self.standin.watches[kind] -= 1

    def log_message(self, *_):
        pass


class Standin:
    """The server's state. Objects are also cached as JSON, because lists can be large and frequent."""

    def __init__(self, address=("127.0.0.1", 0), certificate=None, handler=Handler):
        self.objects = collections.defaultdict(dict)
        self.events = collections.deque(maxlen=EVENTS)
        self.watches = collections.Counter()
        self.rest, self.numbers = {}, itertools.count()  # of lists that are given out in parts
        self.version, self.changed = 1, threading.Condition()
        handler = type("Own", (handler,), {"standin": self})
        self.server = http.server.ThreadingHTTPServer(address, handler)
        self.server.daemon_threads = True
        self.server.handle_error = lambda *_: None
        if certificate:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain(*certificate)
            self.server.socket = context.wrap_socket(
                self.server.socket, server_side=True, do_handshake_on_connect=False
            )
        threading.Thread(target=self.server.serve_forever, daemon=True).start()

    def set(self, kind, thing, event=None):
        """Adds or updates an object, or removes it if `event` is `DELETED`."""
        metadata = thing["metadata"]
        key = f"{metadata.get('namespace', '')}/{metadata['name']}"
        with self.changed:
            self.version += 1
            metadata["resourceVersion"] = str(self.version)
            text = json.dumps(thing)
            event = event or ("MODIFIED" if key in self.objects[kind] else "ADDED")
            if event == "DELETED":
                self.objects[kind].pop(key, None)
            else:
                self.objects[kind][key] = (thing, text)
            self.events.append((self.version, kind, thing, f'{{"type":"{event}","object":{text}}}\n'))
            self.changed.notify_all()

    def page(self, kind, space, query):
        """Returns one page of a list, from the snapshot taken for its first page."""
        if "continue" in query:
            version, texts = self.rest.pop(query["continue"])
        else:
            with self.changed:
                version, found = self.version, list(self.objects[kind].values())
            texts = [text for thing, text in found if selected(thing, query, space)]
        end, more = int(query.get("limit") or len(texts)), ""
        if end < len(texts):
            more = str(next(self.numbers))
            self.rest[more] = version, texts[end:]
        metadata = json.dumps({"resourceVersion": str(version), "continue": more})
        items = ",".join(texts[:end])
        return f'{{"kind":"List","apiVersion":"v1","metadata":{metadata},"items":[{items}]}}'

    def since(self, seen, kind, space, query):
        """Waits for events after a resource version, and returns them with the latest version."""
        with self.changed:
            self.changed.wait_for(lambda: self.version > seen, timeout=5)
            new = itertools.takewhile(lambda event: event[0] > seen, reversed(self.events))
            new, last = list(new), self.version
        new.reverse()
        wanted = (event for event in new if event[1] == kind and selected(event[2], query, space))
        return [event[3] for event in wanted], last
