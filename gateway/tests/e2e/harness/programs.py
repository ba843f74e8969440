"""The tools that several suites use."""

from pathlib import Path

from .tools import OPTIMISED_GO, Tool

E2E = Path(__file__).resolve().parents[1]
PROMETHEUS_MODULE = "github.com/prometheus/prometheus@v0.314.0"
VICTORIA_LOGS_MODULE = "github.com/VictoriaMetrics/VictoriaLogs@v1.52.2"
VICTORIA_METRICS_MODULE = "github.com/VictoriaMetrics/VictoriaMetrics@v1.151.0"

COLLECTOR = Tool.go("go/otelcol", E2E / "collector/server", ".", "-tags=remove_all_sd")
CORTEX = Tool.go("go/cortex", "github.com/cortexproject/cortex@v1.21.1", "./cmd/cortex", "-tags=slicelabels")
# The Jaeger of conda-forge is too old to receive OTLP.
JAEGER = Tool.go("go/jaeger", "github.com/jaegertracing/jaeger@v1.42.0", "./cmd/all-in-one")
KAFKA = Tool.maven("kafka-jars", E2E / "kafka/pom.xml")
KUBERNETES = Tool.conda("kubernetes", "etcd", "kubernetes-client=1.34", "kubernetes-helm", "kubernetes-server=1.34")
NODE_EXPORTER = Tool.go("go/node_exporter", "github.com/prometheus/node_exporter@v1.10.2", ".", OPTIMISED_GO)
# Optimised, because some suites measure its CPU time.
PROMETHEUS_3 = Tool.go(
    "go/prometheus-3", PROMETHEUS_MODULE, "./cmd/prometheus", "-tags=remove_all_sd,enable_kubernetes_sd", OPTIMISED_GO
)
VICTORIA_LOGS = Tool.go("go/victoria-logs", VICTORIA_LOGS_MODULE, "./app/victoria-logs")
VICTORIA_METRICS = Tool.go("go/victoria-metrics", VICTORIA_METRICS_MODULE, "./app/victoria-metrics")
