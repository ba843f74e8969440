"""A server with fixed responses. An archive can store them, so that the tests can serve them too."""

import json

from e2e.harness import Response


class MockApi:
    """Sends the newest response whose patterns all occur in the request's URL or body, and otherwise 503."""

    def __init__(self, testbed):
        self.responses, self.requests = [], []
        self.url = testbed.backend(self.handle, keep_requests=False).url

    def serve(self, patterns, body):
        self.responses.insert(0, {"patterns": patterns, "body": body if isinstance(body, str) else json.dumps(body)})

    def handle(self, request):
        text = f"{request.target} {request.body.decode()}"
        self.requests.append(text)
        matches = (one["body"] for one in list(self.responses) if all(pattern in text for pattern in one["patterns"]))
        return next(matches, Response(503))
