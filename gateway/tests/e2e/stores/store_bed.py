"""Sends numbered items through a gateway that is killed, and finds them in a backend's data."""

import itertools
import threading
from functools import partial

from e2e.clients.moto_server import without_credentials
from e2e.harness import Response, free_port, http, run, wait_until
from e2e.stores.blocks import block
from e2e.stores.items import ITEMS, attributes, item, numbers

wait_for = partial(wait_until, seconds=90, interval=0.5)

REQUEST_ITEMS = 20
KILL_EVERY = 300


def call(method, url, body=None):
    """Sends JSON and returns the body of the response."""
    return http(url, method=method, json=body, timeout=60).content.decode()


def get(url):
    return call("GET", url)


class StoreBed:
    """Servers and gateways in one directory. `node` is the gateway that started last."""

    def __init__(self, testbed):
        self.testbed, self.directory, self.environment = testbed, testbed.directory, without_credentials(testbed)

    def start(self, port, *command, **variables):
        # OpenSearch needs minutes to start on a busy host.
        return self.testbed.process(*command, ready=port, environment=self.environment | variables, start_seconds=300)

    def create_certificate(self, name):
        """Writes a self-signed cert.pem and key.pem."""
        request = f"openssl req -x509 -newkey rsa:2048 -nodes -keyout key.pem -out cert.pem -subj /CN={name}"
        extensions = "-addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE"
        run(*request.split(), *extensions.split(), cwd=self.directory)

    def gateway(self, config, outputs=""):
        """Starts the gateway under test, with an OTLP receiver if there are outputs."""
        self.otlp = free_port()
        if outputs:
            config += block('otelcol.receiver.otlp "test"', f'http {{ endpoint = "127.0.0.1:{self.otlp}" }}', outputs)
        flags = {"stability.level": "experimental"}
        self.node = self.testbed.node(config, flags=flags, environment=self.environment, cwd=self.directory)

    def kill_and_restart(self):
        self.node.kill()
        self.node.start()

    def page(self, path):
        return self.node.request(path, timeout=60).text

    def accepted_by_file_exporter(self):
        return self.node.metric("corten_ledger_items_total", component="otelcol.exporter.file.test", outcome="accepted")

    def send(self, signal, items):
        kind, entries = {"logs": ("Logs", "logRecords"), "metrics": ("Metrics", "metrics"), "traces": ("Spans", "spans")}[signal]
        resource = {"resource": {"attributes": attributes({"service.name": "shop"})}, f"scope{kind}": [{entries: list(items)}]}
        call("POST", f"http://127.0.0.1:{self.otlp}/v1/{signal}", {f"resource{kind}": [resource]})

    def drain(self):
        wait_for(lambda: self.node.metric("corten_queue_items") == 0, "the queues are empty")

    def send_with_kills(self, *signals, **values):
        """Sends `ITEMS` of each signal, and kills the gateway directly after some acknowledgements."""
        for end in range(REQUEST_ITEMS, ITEMS + 1, REQUEST_ITEMS):
            for signal in signals:
                self.send(signal, (item(signal, number, **values) for number in range(end - REQUEST_ITEMS, end)))
            if end % KILL_EVERY == 0:
                self.kill_and_restart()
            elif end % KILL_EVERY == 2 * KILL_EVERY // 3:
                # A slow backend would otherwise confirm nothing between two kills.
                self.drain()
        self.drain()
        assert self.node.metric("corten_dead_letter_items") == 0

    def expect_all(self, read, *signals):
        """Waits until the backend has every item."""
        wait_for(lambda: all(set(numbers(signal, read())) == set(range(ITEMS)) for signal in signals), "all items are stored")
        for signal in signals:
            print(f"[{signal}: {ITEMS} stored, {len(numbers(signal, read())) - ITEMS} duplicates]", end=" ", flush=True)

    def deliver(self, signal, items):
        """Sends items, waits for their outcome, and returns the number of new dead letters."""
        before = self.node.metric("corten_dead_letter_items")
        self.send(signal, items)
        self.drain()
        return self.node.metric("corten_dead_letter_items") - before

    def serve(self, respond):
        """Starts a server that passes one request and its text at a time to `respond`, and returns its URL."""
        lock = threading.Lock()

        def handle(request):
            with lock:
                return Response(*respond(request, request.decompressed().decode()))

        return self.testbed.backend(handle, keep_requests=False).url

    def lose_responses(self, url):
        """Returns the URL of a proxy that responds with 504 after it has forwarded each of the first two writes."""
        writes = itertools.count()

        def forward(request):
            options = {"method": request.method, "headers": {"Accept-Encoding": None, **dict(request.headers.items())}}
            response = http(url + request.target, request.body, check=False, timeout=60, **options)
            status = 504 if request.method != "GET" and next(writes) < 2 else response.status_code
            framing = "content-encoding", "content-length", "transfer-encoding"
            headers = {name: value for name, value in response.headers.items() if name.lower() not in framing}
            return Response(status, response.content, headers)

        return self.testbed.backend(forward).url

    def files(self, pattern):
        return "".join(path.read_text(errors="replace") for path in self.directory.glob(pattern))
