"""Tests prometheus.exporter.azure against a mock of Resource Graph and Azure Monitor, with paging and errors."""

import json
import re
from functools import partial

import pytest
import requests

from e2e.azure_gcp.gateway import MARKERS, create_gateway, scrape
from e2e.discovery import azure_api
from e2e.discovery.cloud_api import CloudApi
from e2e.harness import Response

pytestmark = MARKERS
TYPE = "Microsoft.Storage/storageAccounts"
GROUP = "/subscriptions/s/resourceGroups/Web"
ACCOUNTS = [
    {"id": f"{GROUP}/providers/{TYPE}/A", "tags": {"owner": "ann"}},
    {"id": f"{GROUP}/providers/{TYPE}/B", "tags": None},
]
METRICS = "/providers/Microsoft.Insights/metrics"


def metrics(query):
    names = query["metricnames"].split(",")
    if len(names) > 20:
        return azure_api.error(400, "too many metrics")
    dimensions = [name.lower() for name in re.findall(r"(\S+) eq '\*'", query.get("$filter", ""))]
    series = [
        {
            "metadatavalues": [
                {"name": {"value": name}, "value": account["id"] if name == "microsoft.resourceid" else "x"}
                for name in dimensions
            ],
            "data": [*(dict.fromkeys(query.get("aggregation", "total").split(","), value) for value in (1, 2)), {}],
        }
        for account in (ACCOUNTS if "region" in query else ACCOUNTS[:1])
    ]
    metric = {"unit": "Bytes", "errorCode": "Success", "timeseries": series}
    return {"value": [{"name": {"value": name}} | metric for name in names]}


class AzureMonitor:
    """The mock, and an exporter that queries it."""

    def __init__(self, testbed):
        self.failures = []
        self.api = CloudApi(testbed, azure_api.authenticated(self.handle), *azure_api.HOSTS)
        arguments = f'subscriptions = ["s"]\nresource_type = "{TYPE}"\nmetrics = ["Egress"]'
        config = f'prometheus.exporter.azure "test" {{\n{arguments}\n}}'
        node = create_gateway(testbed, config, self.api.proxy_variables | azure_api.CREDENTIALS).start()
        self.scrape = partial(scrape, node, "azure")

    def handle(self, request):
        if request.path.endswith(METRICS):
            return self.failures.pop() if self.failures else metrics(request.query)
        if request.path == "/providers/Microsoft.ResourceGraph/resources":
            body = json.loads(request.body)
            if "| wher " in body["query"]:
                error = {"message": "contact support", "details": [{"message": "ParserFailure"}]}
                return Response(400, {"error": error})
            if "$skipToken" in body["options"]:
                return {"data": ACCOUNTS[1:]}
            return {"data": ACCOUNTS[:1], "$skipToken": "next"}
        listings = {
            "/subscriptions": [{"id": "/subscriptions/s", "displayName": "Production"}],
            "/subscriptions/s/resourcegroups": [{"id": GROUP, "tags": {"owner": "web"}}],
        }
        return azure_api.page(request, listings[request.path])


@pytest.fixture
def azure(testbed):
    return AzureMonitor(testbed)


def test_resources_and_regions_have_the_same_series(azure):
    expected = ["azure_exporter_failed_requests 0"] + [
        'azure_microsoft_storage_storageaccounts_egress_total_bytes{interval="PT1M",resourceGroup="web",'
        f'resourceID="{GROUP.lower()}/providers/{TYPE.lower()}/{name}",resourceName="{name}",'
        f'subscriptionID="s",subscriptionName="Production",tag_owner="{owner}",timespan="PT5M"}} 2'
        for name, owner in (("a", "ann"), ("b", ""))
    ]
    assert azure.scrape() == expected
    assert azure.scrape("regions=westeurope") == expected
    assert azure.api.requests[-1].path == f"/subscriptions/s{METRICS}"


def test_options(azure):
    assert len(azure.scrape("&".join(f"metrics=m{index}" for index in range(21)))) == 1 + 2 * 21
    assert 'tag_owner="web"' in azure.scrape("included_resource_tags=owner%3Finherit")[-1]
    page = azure.scrape("included_dimensions=ApiName&included_dimensions=Tier")
    assert 'dimensionApiname="x",dimensionTier="x"' in page[-1]
    page = azure.scrape(f"metric_namespace={TYPE}/blobServices&metric_aggregations=maximum")
    assert "_blobservices_egress_maximum_" in page[-1]
    assert azure.api.requests[-1].path.endswith(f"/blobServices/default{METRICS}")


def test_failures(azure):
    azure.failures = [azure_api.error(429, "throttled", 1)]
    assert len(azure.scrape()) == 3
    azure.failures = [azure_api.error(403, "denied")]
    assert azure.scrape()[:-1] == ["azure_exporter_failed_requests 1"]
    azure.failures = [azure_api.error(403, "denied")] * 2
    for query, message in ("", "denied"), ("resource_graph_query_filter=wher+x", "ParserFailure"):
        with pytest.raises(requests.HTTPError) as raised:
            azure.scrape(query)
        assert message in raised.value.response.text
