"""Mocks the authentication, paging and errors of Azure Resource Manager."""

import time
import urllib.parse
from collections.abc import Sequence

from e2e.harness import Request, Response
from e2e.harness.backend import Handler

HOSTS = ("management.azure.com", "login.microsoftonline.com")
SECRET = "s3cret~&+"
CREDENTIALS = {"AZURE_TENANT_ID": "tenant", "AZURE_CLIENT_ID": "client", "AZURE_CLIENT_SECRET": SECRET}


def error(status: int, message: str, retry_after: int = 0) -> Response:
    return Response(status, {"error": {"code": "Error", "message": message}}, {"Retry-After": str(retry_after)})


def page(request: Request, items: Sequence[object]) -> dict[str, object]:
    """Returns one item per page, after an empty first page."""
    index = int(request.query.get("$skiptoken", "0"))
    link = f"https://{HOSTS[0]}:443{urllib.parse.quote(request.path)}?api-version={request.query['api-version']}&%24skiptoken={index + 1}"
    return {"value": items[max(index - 1, 0) : index], "nextLink": link if index < len(items) else None}


def authenticated(handler: Handler, token: str = "azure-token", resource: str = f"https://{HOSTS[0]}") -> Handler:
    """Issues tokens for a client secret, a federated token or a managed identity, and requires them."""

    def handle(request: Request) -> object:
        if request.path.startswith(("/tenant/oauth2/", "/identity")):
            form = dict(urllib.parse.parse_qsl(request.body.decode())) | request.query
            proofs = form.get("client_secret"), form.get("client_assertion"), request.headers["X-Identity-Header"]
            is_for_resource = form.get("scope") == f"{resource}/.default" or form.get("resource", "").rstrip("/") == resource
            if SECRET not in proofs or form.get("client_id") != "client" or not is_for_resource:
                return Response(401, {"error": "invalid_client", "error_description": "AADSTS7000215: invalid secret"})
            return {"access_token": token, "token_type": "Bearer", "expires_in": "3600", "expires_on": str(int(time.time()) + 3600)}
        if request.headers["Authorization"] != f"Bearer {token}":
            return error(401, "invalid token")
        return handler(request) if "api-version" in request.query else error(400, "missing api-version")

    return handle
