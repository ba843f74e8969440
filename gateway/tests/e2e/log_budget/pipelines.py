"""Builds configurations with one Loki and one OTLP pipeline."""

from pathlib import Path

BUDGET_PROCESSOR = "otelcol.processor.log_budget"


def render_pipelines(backend: str, stages: str, processor: str, arguments: str) -> str:
    """The pipelines end in the exporters `kept`, and may use the exporters `archive`."""
    config = Path(__file__).with_name("sources.alloy").read_text().replace("PROCESSOR", processor)
    config += f"""
        loki.process "default" {{
            forward_to = [loki.write.kept.receiver]
            {stages}
        }}
        {processor} "default" {{
            {arguments}
            output {{ logs = [otelcol.exporter.otlphttp.kept.input] }}
        }}"""
    for label in ("kept", "archive"):
        config += f"""
            loki.write "{label}" {{
                endpoint {{ url = "{backend}/{label}/loki/api/v1/push" }}
            }}
            otelcol.exporter.otlphttp "{label}" {{
                client {{
                    endpoint    = "{backend}/{label}"
                    compression = "none"
                    auth        = otelcol.auth.headers.tenant.handler
                }}
            }}"""
    return config + "\n"


def disable_routing(config: str) -> str:
    """Keeps lines on the node that has received them."""
    assert config.count("\thttp {") == 2
    return config.replace("\thttp {", "\tclustering { enabled = false }\n\thttp {")


def render_budgets(backend: str, budget: int, has_archive: bool = False) -> str:
    arguments = f'bytes_per_second = "{budget}B"\n'
    loki_overflow = "overflow_to = [loki.write.archive.receiver]\n" * has_archive
    otlp_overflow = "overflow_to = [otelcol.exporter.otlphttp.archive.input]\n" * has_archive
    return render_pipelines(backend, f"stage.budget {{\n{arguments}{loki_overflow}}}", BUDGET_PROCESSOR, arguments + otlp_overflow)
