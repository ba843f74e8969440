//! Converts the `forward` output.

use super::{
    ComponentList, NextInputs, archives::ordered_queue, directive::Directive,
    statements::StatementGroup, strings::host_and_port,
};
use crate::{
    body::{BlockBody, list},
    report::DiagnosticLevel,
};

pub(super) fn convert(output: &Directive, components: &mut ComponentList) -> NextInputs {
    output.ignore(
        "require_ack_response heartbeat_* phi_* recover_wait hard_timeout send_timeout connect_timeout keepalive* expire_dns_cache dns_round_robin ignore_network_errors_at_startup verify_connection_at_startup compress tls_allow_self_signed_cert",
        "each batch is sent uncompressed on its own connection, until a server acknowledges it",
    );

    let mut group = StatementGroup::default();
    if output.flag("time_as_integer", false) {
        group.set("time_unix_nano", "time_unix_nano / 1000000000 * 1000000000");
    }

    let mut active = Vec::new();
    let mut standby = Vec::new();
    let mut weights = Vec::new();
    for server in output.sections(&["server"]) {
        server.ignore("name", "");
        let address = host_and_port(
            server.required_text("host"),
            server.text("port").unwrap_or("24224"),
        );
        let weight = server.text("weight").unwrap_or("60");
        if server.flag("standby", false) {
            standby.push(address);
        } else if weight != "0" {
            active.push(address);
            weights.push(weight);
        }
    }

    if active.is_empty() {
        output.report(
            DiagnosticLevel::Error,
            "a `<server>` that is not on standby is required",
        );
    }
    if weights.windows(2).any(|pair| pair[0] != pair[1]) {
        output.report(
            DiagnosticLevel::Inexact,
            "the servers receive equal shares; to give one more `weight`, repeat it in `endpoints`",
        );
    }

    let mut body = BlockBody::default();
    body.set("endpoints", list(&active));
    if !standby.is_empty() {
        body.set("standby_endpoints", list(&standby));
    }
    if let Some(timeout) = output.duration("ack_response_timeout") {
        body.set("timeout", timeout);
    }

    if output.constant("transport") == Some("tls") {
        output.require("tls_verify_hostname", "true");
        let mut tls = output.arguments(&[
            ("tls_cert_path", "ca_file"),
            ("tls_client_cert_path", "cert_file"),
            ("tls_client_private_key_path", "key_file"),
        ]);
        tls.set(
            "insecure_skip_verify",
            output
                .flag_condition("tls_insecure_mode", true)
                .unwrap_or_else(|| "false".to_owned()),
        );
        body.block("tls", tls);
    }

    body.block("sending_queue", ordered_queue());
    components.add_exporter("otelcol.exporter.fluentforward", output, body, group)
}
