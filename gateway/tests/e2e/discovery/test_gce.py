"""Compares discovery.gce with Prometheus."""



from e2e.discovery import google_api
from e2e.discovery.comparison import check_failures

FILTER = 'labels.env = "a&b"'
NAT = {"type": "ONE_TO_ONE_NAT"}
INTERFACE = {"name": "nic0", "network": "global/networks/default", "subnetwork": "subnetworks/a"}
INSTANCES = [
    {
        "id": "18446744073709551615",
        "name": "web",
        "status": "RUNNING",
        "zone": "zones/z",
        "machineType": "machineTypes/e2-small",
        "networkInterfaces": [
            INTERFACE | {"networkIP": "192.0.2.1", "accessConfigs": [NAT | {"natIP": "203.0.113.1"}]},
            {"name": "nic-1", "networkIP": "192.0.2.9"},
        ],
        "tags": {"items": ["http", "ssh"]},
        "labels": {"cost-unit": "7", "größe": "l"},
        "metadata": {"items": [{"key": "startup-script", "value": "a\nb"}, {"key": "unset"}]},
    },
    {"id": "2", "name": "stopped", "tags": {}, "networkInterfaces": [INTERFACE | {"networkIP": "192.0.2.2", "accessConfigs": [NAT]}]},
    {"id": "3", "name": "unconnected"},
]


def compute(request):
    if request.path != "/compute/v1/projects/p/zones/z/instances" or request.query["filter"] != FILTER:
        return None
    return google_api.page(request, "items", INSTANCES)


def test_instances(discovery):
    api = discovery.serve(google_api.authenticated(compute, "compute.readonly"), "compute.googleapis.com")
    discovery.environment |= google_api.variables(api)
    component = discovery.compare("gce", {"project": "p", "zone": "z", "filter": FILTER, "tag_separator": ";", "refresh_interval": "1s"}, 2)
    check_failures(api, component, only="pageToken=2+=")
