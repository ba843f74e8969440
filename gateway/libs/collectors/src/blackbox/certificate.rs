//! Metrics about a server's certificates.

use data_encoding::HEXLOWER;
use rustls::pki_types::CertificateDer;
use sha2::{Digest, Sha256};
use x509_parser::{
    certificate::X509Certificate,
    extensions::GeneralName,
    prelude::FromDer,
    x509::{AttributeTypeAndValue, X509Name},
};

use super::report::{ProbeGauge, ProbeReport};

const EARLIEST_EXPIRY: ProbeGauge = ProbeGauge::new(
    "probe_ssl_earliest_cert_expiry",
    "Unix time at which the first of the server's certificates expires.",
);
const LAST_EXPIRY: ProbeGauge = ProbeGauge::new(
    "probe_ssl_last_chain_expiry_timestamp_seconds",
    "Unix time at which the longest-lived verified certificate chain expires.",
);
const INFORMATION: ProbeGauge = ProbeGauge::new(
    "probe_ssl_last_chain_info",
    "Fingerprint, issuer and names of the server certificate.",
);
pub(super) const VERSION: ProbeGauge =
    ProbeGauge::new("probe_tls_version_info", "The negotiated TLS version.");

/// Go's zero time, which blackbox_exporter reports if no chain was verified.
const NO_TIME: f64 = -62_135_596_800.0;

/// Returns the validity period of a certificate, as Unix times.
fn read_validity(certificate: &CertificateDer<'_>) -> Option<(i64, i64)> {
    let (_, parsed) = X509Certificate::from_der(certificate).ok()?;
    let validity = parsed.validity();
    Some((
        validity.not_before.timestamp(),
        validity.not_after.timestamp(),
    ))
}

/// Reports the certificates that a server presented, leaf first.
pub(super) fn report_certificates(report: &mut ProbeReport, presented: &[CertificateDer<'_>]) {
    let earliest = presented
        .iter()
        .filter_map(read_validity)
        .map(|(_, until)| until);
    if let Some(earliest) = earliest.min() {
        report.set(&EARLIEST_EXPIRY, earliest as f64);
    }
    let Some(own) = presented.first() else { return };
    let Ok((_, parsed)) = X509Certificate::from_der(own) else {
        return;
    };
    let labels = [
        (
            "fingerprint_sha256",
            &*HEXLOWER.encode(&Sha256::digest(own)),
        ),
        ("issuer", &format_name(parsed.issuer())),
        ("subject", &format_name(parsed.subject())),
        ("subjectalternative", &list_dns_names(&parsed).join(",")),
    ];
    report.set_with(&INFORMATION, &labels, 1.0);
}

/// Reports the latest expiry among the verified chains.
pub(super) fn report_last_expiry(report: &mut ProbeReport, chains: &[i64]) {
    let last = chains.iter().max().map_or(NO_TIME, |last| *last as f64);
    report.set(&LAST_EXPIRY, last);
}

/// Attributes with a short name, in Go's order.
const NAMED: [(&str, &str); 9] = [
    ("2.5.4.6", "C"),
    ("2.5.4.8", "ST"),
    ("2.5.4.7", "L"),
    ("2.5.4.9", "STREET"),
    ("2.5.4.17", "POSTALCODE"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("2.5.4.3", "CN"),
    ("2.5.4.5", "SERIALNUMBER"),
];

/// Formats a distinguished name as Go does (RFC 2253): most specific attribute first, and unnamed
/// attributes by OID.
fn format_name(name: &X509Name<'_>) -> String {
    let attributes: Vec<(String, &AttributeTypeAndValue<'_>)> = name
        .iter_attributes()
        .map(|attribute| (attribute.attr_type().to_id_string(), attribute))
        .collect();

    let mut parts = Vec::new();
    for (id, attribute) in &attributes {
        if !NAMED.iter().any(|(named, _)| named == id) {
            parts.push(format!(
                "{id}=#{}",
                encode_hex_der(attribute.attr_value().data)
            ));
        }
    }

    for (id, short) in NAMED {
        let found = attributes.iter().filter(|(found, _)| found == id);
        let values = found.filter_map(|(_, attribute)| attribute.as_str().ok());
        let mut values: Vec<String> = values
            .map(|value| format!("{short}={}", escape_value(value)))
            .collect();
        // Go keeps only the last value of these attributes.
        if matches!(short, "CN" | "SERIALNUMBER") {
            values = values.pop().into_iter().collect();
        }
        if !values.is_empty() {
            parts.push(values.join("+"));
        }
    }

    parts.reverse();
    parts.join(",")
}

/// Encodes a string as hexadecimal DER, with the tag that Go would choose.
fn encode_hex_der(text: &[u8]) -> String {
    let is_plain = |byte: &u8| byte.is_ascii_alphanumeric() || b" '()+,-./:=?".contains(byte);
    let tag = if text.iter().all(is_plain) {
        0x13
    } else {
        0x0c
    };
    let length = match text.len() {
        short @ 0..=0x7f => format!("{short:02x}"),
        long @ 0x80..=0xff => format!("81{long:02x}"),
        long => format!("82{long:04x}"),
    };
    format!("{tag:02x}{length}{}", HEXLOWER.encode(text))
}

/// The DNS subject alternative names of a certificate.
fn list_dns_names<'a>(certificate: &'a X509Certificate<'_>) -> Vec<&'a str> {
    let names = certificate.subject_alternative_name().ok().flatten();
    let names = names.map_or(&[][..], |names| &names.value.general_names);
    let names = names.iter().filter_map(|name| match name {
        GeneralName::DNSName(name) => Some(*name),
        _ => None,
    });
    names.collect()
}

fn escape_value(value: &str) -> String {
    let mut text = String::with_capacity(value.len());
    let last = value.chars().count().saturating_sub(1);
    for (index, character) in value.chars().enumerate() {
        let is_special = matches!(character, ',' | '+' | '"' | '\\' | '<' | '>' | ';')
            || (character == ' ' && (index == 0 || index == last))
            || (character == '#' && index == 0);
        if is_special {
            text.push('\\');
        }
        text.push(character);
    }
    text
}
