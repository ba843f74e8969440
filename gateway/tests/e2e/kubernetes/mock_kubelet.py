"""A kubelet that serves the pods of its node and the logs of their containers."""

import collections
import datetime
import threading

from e2e.harness import Response


def log_timestamp():
    """The current time, as in a container log."""
    return datetime.datetime.now(datetime.UTC).strftime("%Y-%m-%dT%H:%M:%S.%f") + "000Z"


class MockKubelet:
    """A handler for MockBackend. The name of a container is `namespace/pod/container`."""

    def __init__(self):
        self.pods = []
        self.logs = collections.defaultdict(list)
        self.changed = threading.Condition()

    def __call__(self, request):
        if request.path.startswith("/containerLogs/"):
            stream = self.stream_log(request.path.removeprefix("/containerLogs/"), request.query)
            return Response(200, stream, {"Content-Type": "text/plain"})
        return {"kind": "PodList", "apiVersion": "v1", "items": self.pods}

    def write(self, container, line):
        with self.changed:
            self.logs[container].append(f"{log_timestamp()} {line}\n")
            self.changed.notify_all()

    def stream_log(self, container, query):
        # sinceTime has a resolution of one second.
        since, position = query.get("sinceTime", "")[:19], 0
        while True:
            with self.changed:
                if query.get("follow") == "true" and position == len(self.logs[container]):
                    self.changed.wait()
                lines = self.logs[container][position:]
            position += len(lines)
            yield "".join(line for line in lines if line >= since).encode()
            if query.get("follow") != "true":
                return
