"""Compares discovery.eureka with Prometheus, which requests XML where Corten requests JSON."""

from e2e.discovery.comparison import check_failures
from e2e.harness import Response

FULL = {"instanceId": "a:web", "hostName": "a.test", "ipAddr": "10.0.0.1", "status": "UP", "countryId": 1}
FULL |= {"homePageUrl": "http://a/", "statusPageUrl": "http://a/info", "healthCheckUrl": "http://a/health", "vipAddress": "v", "secureVipAddress": "s"}
FULL |= {"port": {"$": 8080, "@enabled": "true"}, "securePort": {"$": 443, "@enabled": "false"}, "metadata": {"management.port": "9090"}}
FULL |= {"dataCenterInfo": {"@class": "AmazonInfo", "name": "Amazon", "metadata": {"availability-zone": "z"}}}
MINIMAL = {"instanceId": "b:db", "hostName": "b.test", "metadata": {"@class": "java.util.Collections$EmptyMap"}}
APPLICATIONS = {"application": [{"name": "WEB", "instance": [FULL]}, {"name": "DB", "instance": MINIMAL}]}


def element(name, value):
    if isinstance(value, list):
        return "".join(element(name, item) for item in value)
    fields = value if isinstance(value, dict) else {"$": value}
    attributes = "".join(f' {key[1:]}="{item}"' for key, item in fields.items() if key[0] == "@")
    children = "".join(element(key, item) for key, item in fields.items() if key[0] not in "@$")
    return f"<{name}{attributes}>{fields.get('$', '')}{children}</{name}>"


def eureka(request):
    if request.path != "/eureka/apps":
        return None
    if request.headers["Accept"] == "application/json":
        return {"applications": APPLICATIONS}
    return Response(200, element("applications", APPLICATIONS), {"Content-Type": "application/xml"})


def test_instances(discovery):
    api = discovery.serve(eureka)
    check_failures(api, discovery.compare("eureka", {"server": f"{api.url}/eureka", "refresh_interval": "1s"}, 2))
