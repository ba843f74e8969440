"""Builds configurations."""

RETRY = 'retry_on_failure { max_interval = "200ms" }'


def block(name, *lines):
    return "\n".join([f"{name} {{", *lines, "}\n"])


def exporter(kind, url, *lines, label="test"):
    return block(f'otelcol.exporter.{kind} "{label}"', *lines, RETRY, f'client {{ endpoint = "{url}" }}')


def output(signals, *components):
    inputs = ", ".join(f"otelcol.{component}.input" for component in components)
    return block("output", *(f"{signal} = [{inputs}]" for signal in signals))
