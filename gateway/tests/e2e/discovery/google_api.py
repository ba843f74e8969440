"""Mocks the authentication, paging and errors of Google Cloud's APIs."""

from collections.abc import Sequence

from e2e.discovery.cloud_api import CloudApi
from e2e.harness import Request, Response
from e2e.harness.backend import Handler


def variables(api: CloudApi) -> dict[str, str]:
    """Returns the environment that sends both API and metadata requests to the mock."""
    return api.proxy_variables | {"GCE_METADATA_HOST": api.address}


def error(status: int, message: str) -> Response:
    return Response(status, {"error": {"code": status, "message": message}})


def page(request: Request, name: str, items: Sequence[object]) -> dict[str, object]:
    """Returns one item per page, after an empty first page. The tokens need percent-encoding."""
    index = int(request.query.get("pageToken", "0").removesuffix("+="))
    token = {"nextPageToken": f"{index + 1}+="} if index < len(items) else {}
    return token | ({name: [items[index - 1]]} if index else {})


def authenticated(handler: Handler, scope: str) -> Handler:
    """Issues tokens as the metadata server does, and requires one with `scope`."""

    def handle(request: Request) -> object:
        if request.path == "/computeMetadata/v1/instance/service-accounts/default/token":
            return {"access_token": request.query["scopes"], "token_type": "Bearer", "expires_in": 3600}
        if request.headers["Authorization"] != f"Bearer https://www.googleapis.com/auth/{scope}":
            return error(401, "invalid token")
        return handler(request)

    return handle
