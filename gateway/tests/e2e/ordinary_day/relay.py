"""Forwards a request that a mock has received."""

from e2e.harness import Response, http


def forward(request, port):
    url = f"http://127.0.0.1:{port}{request.target}"
    response = http(url, request.body, headers=dict(request.headers), timeout=60, check=False)
    return Response(
        response.status_code, response.content, {"Content-Type": response.headers.get("Content-Type", "text/plain")}
    )
