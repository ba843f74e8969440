//! Configurations. Each receiver listens on `PORT`, and each exporter sends to `BACKEND`.

pub(crate) const EXPORTERS: &str = r#"
otelcol.exporter.otlphttp "out" {
    client {
        endpoint    = "BACKEND"
        compression = "none"
    }
}
loki.write "out" {
    endpoint {
        url        = "BACKEND/push"
        batch_wait = "10ms"
    }
}
prometheus.remote_write "out" {
    endpoint {
        url = "BACKEND/write"
        queue_config { batch_send_deadline = "10ms" }
    }
}
pyroscope.write "out" {
    endpoint { url = "BACKEND" }
}
"#;

/// The inputs of the exporters.
pub(crate) const OTLP: &str = "otelcol.exporter.otlphttp.out.input";
pub(crate) const LOKI: &str = "loki.write.out.receiver";
pub(crate) const PROMETHEUS: &str = "prometheus.remote_write.out.receiver";
pub(crate) const PYROSCOPE: &str = "pyroscope.write.out.receiver";

/// The ways to set a listen address.
pub(crate) const ENDPOINT: &str = "endpoint = \"127.0.0.1:PORT\"";
pub(crate) const LISTEN_ADDRESS: &str = "listen_address = \"127.0.0.1:PORT\"";
pub(crate) const HTTP_BLOCK: &str = "http {\nlisten_address = \"127.0.0.1\"\nlisten_port = PORT\n}";

/// A component that sends one signal to the OTLP exporter.
pub(crate) fn to_otlp(name: &str, arguments: &str, signal: &str) -> String {
    format!("{name} \"test\" {{\n{arguments}\noutput {{ {signal} = [{OTLP}] }}\n}}\n")
}

/// A component that has `forward_to`.
pub(crate) fn forwarding(name: &str, arguments: &str, next: &str) -> String {
    format!("{name} \"test\" {{\n{arguments}\nforward_to = [{next}]\n}}\n")
}

pub(crate) fn otlp_receiver(signal: &str, next: &str) -> String {
    let http = format!(
        "http {{\n{ENDPOINT}\ninclude_metadata = true\nmax_request_body_size = \"BODY_LIMIT\"\n}}"
    );
    to_otlp("otelcol.receiver.otlp", &http, signal).replace(OTLP, next)
}

/// An OTLP receiver of `signal` in front of a processor or connector.
pub(crate) fn through(signal: &str, name: &str, arguments: &str, output: &str) -> String {
    otlp_receiver(signal, &format!("{name}.test.input")) + &to_otlp(name, arguments, output)
}

pub(crate) fn loki_receiver(next: &str) -> String {
    forwarding(
        "loki.source.api",
        &format!("{HTTP_BLOCK}\nlabels = {{ job = \"test\" }}"),
        next,
    )
}

pub(crate) fn remote_write_receiver(next: &str) -> String {
    forwarding("prometheus.receive_http", HTTP_BLOCK, next)
}
