"""Compares discovery.marathon with Prometheus."""

from e2e.discovery.comparison import check_failures
from e2e.harness import Response

TASKS = [{"id": "t", "host": "agent.test", "ports": [31000, 31001], "ipAddresses": [{"ipAddress": "10.0.0.1"}]}]
MAPPINGS = [{"containerPort": 80, "hostPort": 0, "labels": {"a.b": "c"}}, {"containerPort": 81, "hostPort": 9000}]
DEFINITIONS = [{"port": 1000, "labels": {"metrics": "yes"}}, {"port": 1001}]
APPS = [
    {"id": "/plain", "labels": {"team-name": "web"}},
    {"id": "/bridge", "container": {"docker": {"image": "web:1"}, "portMappings": MAPPINGS}},
    {"id": "/legacy", "container": {"docker": {"image": "web:1", "portMappings": MAPPINGS}}},
    {"id": "/overlay", "container": {"portMappings": MAPPINGS}, "networks": [{"mode": "container"}]},
    {"id": "/service", "portDefinitions": DEFINITIONS},
    {"id": "/required", "portDefinitions": DEFINITIONS, "requirePorts": True},
]


def marathon(request):
    if request.headers["Authorization"] != "token=secret":
        return Response(401)
    tasks = TASKS if request.query == {"embed": "apps.tasks"} else []
    return {"apps": [app | {"tasks": tasks} for app in APPS]} if request.path == "/v2/apps/" else None


def test_tasks(discovery):
    api = discovery.serve(marathon)
    check_failures(api, discovery.compare("marathon", {"servers": [api.url], "auth_token": "secret", "refresh_interval": "1s"}, 12))
