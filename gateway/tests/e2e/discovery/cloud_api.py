"""A mock of a provider's API, which clients reach directly or as their proxy."""

import tempfile
from dataclasses import replace
from pathlib import Path

from e2e.harness import Certificates, MockBackend, Request, Response, Testbed
from e2e.harness.backend import Handler


class CloudApi(MockBackend):
    """Starts at once, with a certificate for `hosts`. `routes` is a handler that returns None for 404."""

    def __init__(self, testbed: Testbed, routes: Handler, *hosts: str) -> None:
        self.certificates = Certificates(Path(tempfile.mkdtemp(dir=testbed.directory)), *hosts)
        super().__init__(self.respond, tls=self.certificates.server_context())
        self.routes, self.ca_file = routes, self.certificates.ca_file
        # Prometheus settings, and environment variables, that send requests for a fixed host name here.
        self.proxy_settings = {"proxy_url": self.url, "tls_config": {"ca_file": self.ca_file}}
        self.proxy_variables = {"HTTPS_PROXY": self.url, "SSL_CERT_FILE": self.ca_file}
        testbed.callback(self.start().close)

    def respond(self, request: Request) -> Response:
        response = self.routes(request)
        if not isinstance(response, Response):
            response = Response(404, {"message": "not found"}) if response is None else Response(200, response)
        return replace(response, headers={"Content-Type": "application/json", **response.headers})
