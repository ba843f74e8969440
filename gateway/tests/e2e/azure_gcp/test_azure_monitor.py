"""Tests prometheus.exporter.azure against a mock of Resource Graph and Azure Monitor."""

import json
import re
from urllib.error import HTTPError

import azure_api
from cloud_test import CloudTest
from mock_api import Request, Response

TYPE = "Microsoft.Storage/storageAccounts"
GROUP = "/subscriptions/s/resourceGroups/Web"
ACCOUNTS = [{"id": f"{GROUP}/providers/{TYPE}/A", "tags": {"owner": "ann"}}, {"id": f"{GROUP}/providers/{TYPE}/B", "tags": None}]
METRICS = "/providers/Microsoft.Insights/metrics"


def metrics(query: dict[str, str]) -> object:
    names = query["metricnames"].split(",")
    if len(names) > 20:
        return azure_api.error(400, "too many metrics")
    dimensions = [name.lower() for name in re.findall(r"(\S+) eq '\*'", query.get("$filter", ""))]
    series = [
        {
            "metadatavalues": [{"name": {"value": name}, "value": account["id"] if name == "microsoft.resourceid" else "x"} for name in dimensions],
            "data": [*(dict.fromkeys(query.get("aggregation", "total").split(","), value) for value in (1, 2)), {}],
        }
        for account in (ACCOUNTS if "region" in query else ACCOUNTS[:1])
    ]
    return {"value": [{"name": {"value": name}, "unit": "Bytes", "errorCode": "Success", "timeseries": series} for name in names]}


class AzureMonitorTest(CloudTest):
    def setUp(self) -> None:
        super().setUp()
        self.failures: list[Response] = []
        self.api = self.serve(azure_api.authenticated(self.handle), *azure_api.HOSTS)
        self.environment |= self.api.proxy_variables | azure_api.CREDENTIALS
        self.gateway(f'prometheus.exporter.azure "test" {{\nsubscriptions = ["s"]\nresource_type = "{TYPE}"\nmetrics = ["Egress"]\n}}')

    def handle(self, request: Request) -> object:
        if request.path.endswith(METRICS):
            return self.failures.pop() if self.failures else metrics(request.query)
        if request.path == "/providers/Microsoft.ResourceGraph/resources":
            body = json.loads(request.body)
            if "| wher " in body["query"]:
                return Response(400, {"error": {"message": "contact support", "details": [{"message": "ParserFailure"}]}})
            return {"data": ACCOUNTS[1:]} if "$skipToken" in body["options"] else {"data": ACCOUNTS[:1], "$skipToken": "next"}
        listings = {
            "/subscriptions": [{"id": "/subscriptions/s", "displayName": "Production"}],
            "/subscriptions/s/resourcegroups": [{"id": GROUP, "tags": {"owner": "web"}}],
        }
        return azure_api.page(request, listings[request.path])

    def test_resources_and_regions_have_the_same_series(self) -> None:
        expected = ["azure_exporter_failed_requests 0"] + [
            'azure_microsoft_storage_storageaccounts_egress_total_bytes{interval="PT1M",resourceGroup="web",'
            f'resourceID="{GROUP.lower()}/providers/{TYPE.lower()}/{name}",resourceName="{name}",'
            f'subscriptionID="s",subscriptionName="Production",tag_owner="{owner}",timespan="PT5M"}} 2'
            for name, owner in (("a", "ann"), ("b", ""))
        ]
        self.assertEqual(self.scrape("azure"), expected)
        self.assertEqual(self.scrape("azure", "regions=westeurope"), expected)
        self.assertEqual(self.api.requests[-1].path, f"/subscriptions/s{METRICS}")

    def test_options(self) -> None:
        self.assertEqual(len(self.scrape("azure", "&".join(f"metrics=m{index}" for index in range(21)))), 1 + 2 * 21)
        self.assertIn('tag_owner="web"', self.scrape("azure", "included_resource_tags=owner%3Finherit")[-1])
        self.assertIn('dimensionApiname="x",dimensionTier="x"', self.scrape("azure", "included_dimensions=ApiName&included_dimensions=Tier")[-1])
        self.assertIn("_blobservices_egress_maximum_", self.scrape("azure", f"metric_namespace={TYPE}/blobServices&metric_aggregations=maximum")[-1])
        self.assertTrue(self.api.requests[-1].path.endswith(f"/blobServices/default{METRICS}"))

    def test_failures(self) -> None:
        self.failures = [azure_api.error(429, "throttled", 1)]
        self.assertEqual(len(self.scrape("azure")), 3)
        self.failures = [azure_api.error(403, "denied")]
        self.assertEqual(self.scrape("azure")[:-1], ["azure_exporter_failed_requests 1"])
        self.failures = [azure_api.error(403, "denied")] * 2
        for query, message in ("", "denied"), ("resource_graph_query_filter=wher+x", "ParserFailure"):
            with self.assertRaises(HTTPError) as raised:
                self.scrape("azure", query)
            self.assertIn(message, raised.exception.read().decode())
