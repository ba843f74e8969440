"""The configurations of test_components.py."""

import json

from e2e.kafka.brokers import PASSWORD, USER


def group_configuration(brokers, certificates, loki):
    return f"""
loki.source.kafka "plain" {{
	brokers    = ["{brokers.address}"]
	topics     = ["^lin"]
	group_id   = "plain"
	labels     = {{pipeline = "plain"}}
	forward_to = [loki.write.out.receiver]
}}

loki.source.kafka "safe" {{
	brokers    = ["{brokers[0].secure_address}"]
	topics     = ["lines"]
	group_id   = "safe"
	assignor   = "sticky"
	labels     = {{pipeline = "safe"}}
	forward_to = [loki.write.out.receiver, otelcol.receiver.loki.in.receiver]

	authentication {{
		type = "sasl"

		sasl_config {{
			mechanism = "SCRAM-SHA-512"
			user      = "{USER}"
			password  = "{PASSWORD}"
			use_tls   = true

			tls_config {{
				ca_file   = "{certificates.cert_file}"
				cert_file = "{certificates.cert_file}"
				key_file  = "{certificates.key_file}"
			}}
		}}
	}}
}}

otelcol.receiver.loki "in" {{
	output {{
		logs = [otelcol.exporter.kafka.through.input]
	}}
}}

otelcol.exporter.kafka "through" {{
	brokers          = ["{brokers.address}"]
	protocol_version = "2.1.0"

	producer {{
		compression = "zstd"
	}}
}}

otelcol.receiver.kafka "through" {{
	brokers          = ["{brokers.address}"]
	protocol_version = "2.1.0"
	initial_offset   = "earliest"

	output {{
		logs = [otelcol.exporter.loki.through.input]
	}}
}}

otelcol.exporter.loki "through" {{
	forward_to = [loki.relabel.through.receiver]
}}

loki.relabel "through" {{
	forward_to = [loki.write.out.receiver]

	rule {{
		target_label = "pipeline"
		replacement  = "otlp"
	}}
}}

loki.write "out" {{
	endpoint {{
		url        = "{loki.url}"
		batch_wait = "100ms"
	}}
}}

prometheus.exporter.kafka "lag" {{
	kafka_uris = ["{brokers.address}"]
}}
"""


def faults_configuration(brokers, loki):
    addresses = json.dumps(brokers.addresses[::-1])
    return f"""
otelcol.receiver.otlp "in" {{
	http {{ endpoint = "127.0.0.1:" + sys.env("OTLP_PORT") }}
	output {{ logs = [otelcol.exporter.kafka.faults.input] }}
}}

otelcol.exporter.kafka "faults" {{
	brokers          = {addresses}
	protocol_version = "2.1.0"

	logs {{
		topic    = "faults"
		encoding = "raw"
	}}
}}

loki.source.kafka "faults" {{
	brokers    = {addresses}
	topics     = ["faults"]
	labels     = {{pipeline = "faults"}}
	forward_to = [loki.write.out.receiver]
}}

loki.write "out" {{
	endpoint {{ url = "{loki.url}" }}
}}

prometheus.exporter.kafka "lag" {{
	kafka_uris                = ["{brokers.address}"]
	metadata_refresh_interval = "0s"
}}
"""


def login_configuration(brokers, certificates, name, host, password, tls):
    arguments = "\n".join(tls)
    return f"""
loki.echo "{name}" {{ }}

loki.source.kafka "{name}" {{
	brokers    = ["{host}:{brokers[0].secure_port}"]
	topics     = ["faults"]
	group_id   = "{name}"
	forward_to = [loki.echo.{name}.receiver]

	authentication {{
		type = "sasl"

		sasl_config {{
			mechanism = "SCRAM-SHA-512"
			user      = "{USER}"
			password  = "{password}"
			use_tls   = true

			tls_config {{
				cert_file = "{certificates.cert_file}"
				key_file  = "{certificates.key_file}"
				{arguments}
			}}
		}}
	}}
}}
"""


def wrong_password_configuration(brokers, certificates):
    """The components that query the brokers, with their default timeouts."""
    files = "".join(f'{name} = "{path}"\n' for name, path in vars(certificates).items())
    return f"""
prometheus.exporter.kafka "password" {{
	kafka_uris     = ["{brokers[0].secure_address}"]
	use_sasl       = true
	sasl_mechanism = "scram-sha512"
	sasl_username  = "{USER}"
	sasl_password  = "wrong"
	use_tls        = true
	{files}
}}

prometheus.scrape "password" {{
	targets         = prometheus.exporter.kafka.password.targets
	forward_to      = []
	scrape_interval = "10s"
}}

otelcol.receiver.kafkametrics "password" {{
	brokers  = ["{brokers[0].secure_address}"]
	scrapers = ["brokers"]

	authentication {{
		sasl {{
			mechanism = "SCRAM-SHA-512"
			username  = "{USER}"
			password  = "wrong"
		}}
	}}

	tls {{ {files} }}
	output {{ }}
}}
"""
