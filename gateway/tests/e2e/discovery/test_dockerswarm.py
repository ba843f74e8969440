"""Compares discovery.dockerswarm with Prometheus."""

from e2e.discovery.comparison import check_failures
from e2e.harness import Response

NODE = {"Spec": {"Role": "manager", "Availability": "active", "Labels": {"rack.id": "1"}}, "Status": {"State": "ready", "Addr": "192.0.2.1"}}
NODE |= {"Description": {"Hostname": "h", "Platform": {"Architecture": "x86_64", "OS": "linux"}, "Engine": {"EngineVersion": "28.0"}}}
CONTAINER = {"ContainerSpec": {"Image": "web:1", "Hostname": "web", "Labels": {"c.d": "e"}}}
SPEC = {"Name": "web", "Labels": {"a.b": "c"}, "TaskTemplate": CONTAINER, "Mode": {"Replicated": {"Replicas": 1}}}
PORTS = [{"Name": "http", "Protocol": protocol, "PublishedPort": 8080, "PublishMode": "ingress"} for protocol in ("tcp", "udp")]
ENDPOINT = {"VirtualIPs": [{"NetworkID": "net", "Addr": "10.0.0.2/24"}]}
TASK = {"NodeID": "n1", "DesiredState": "running", "Spec": CONTAINER}
TASK |= {"NetworksAttachments": [{"Network": {"ID": "net"}, "Addresses": ["10.0.0.3/24"]}]}
STATUS = {"State": "running", "ContainerStatus": {"ContainerID": "c"}, "PortStatus": {"Ports": PORTS}}
RESOURCES = {
    "_ping": Response(200, "OK", {"API-Version": "1.41"}),
    "networks": [{"Id": "net", "Name": "ingress", "Scope": "swarm", "Internal": False, "Ingress": True, "Labels": {"x": "y"}}],
    "nodes": [
        NODE | {"ID": "n1", "ManagerStatus": {"Leader": True, "Reachability": "reachable", "Addr": "192.0.2.1:2377"}},
        NODE | {"ID": "n2", "ManagerStatus": {"Reachability": "reachable", "Addr": "192.0.2.2:2377"}},
        NODE | {"ID": "n3"},
    ],
    "services": [
        {"ID": "s1", "Spec": SPEC, "Endpoint": ENDPOINT | {"Ports": PORTS}, "UpdateStatus": {"State": "completed"}},
        {"ID": "s2", "Spec": SPEC | {"Mode": {"Global": {}}}, "Endpoint": ENDPOINT},
    ],
    "tasks": [
        TASK | {"ID": "t1", "ServiceID": "s1", "Slot": 1, "Status": STATUS},
        TASK | {"ID": "t2", "ServiceID": "s2", "Status": {"State": "pending"}},
    ],
}


def swarm(request):
    return RESOURCES.get(request.path.rpartition("/")[2])


def test_roles(discovery):
    api = discovery.serve(swarm)
    discovery.compare("dockerswarm", {"host": api.url, "role": "nodes"}, 3)
    discovery.compare("dockerswarm", {"host": api.url, "role": "services"}, 2)
    check_failures(api, discovery.compare("dockerswarm", {"host": api.url, "role": "tasks", "refresh_interval": "1s"}, 3))
