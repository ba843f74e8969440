//! Translates TLS settings for the Kafka client, which uses OpenSSL instead of rustls.

use std::{fs::File, io::Write, sync::Arc};

use base64::{Engine, engine::general_purpose::STANDARD};
use engine::net::{
    dial::{DialSettings, Dialer},
    tls::{ClientTls, PemError, PemSource},
};
use futures::future::BoxFuture;
use kafka::{
    BoxError,
    tls::{TlsOptions, TlsProvider, TrustAnchorFile},
    tunnel::{BrokerDialer, BrokerStream, BrokerTunnel},
};
use parking_lot::Mutex;
use rustix::fs::{MemfdFlags, memfd_create};
use rustls::pki_types::{CertificateDer, pem::PemObject};
use support::ArgumentWarning;

/// The TLS 1.2 cipher suites that other components offer too.
const SECURE_SUITES: &str = "ECDHE+AESGCM:ECDHE+CHACHA20";

/// The DER that `openssl x509 -addtrust serverAuth` appends to a certificate.
const SERVER_AUTH_TRUST: &[u8] = b"\x30\x0c\x30\x0a\x06\x08\x2b\x06\x01\x05\x05\x07\x03\x01";

/// Returns settings that follow `tls`, which validates and reloads the files.
pub fn tls_provider(tls: Arc<ClientTls>, server_name: &str) -> Arc<dyn TlsProvider> {
    let tunnel = (!server_name.is_empty()).then(|| {
        Arc::new(BrokerTunnel::new(ServerNameDialer {
            has_certificate: tls.settings().certificate.is_some(),
            dialer: Dialer::new(DialSettings {
                tls: Some(tls.clone()),
                server_name: Some(server_name.to_owned()),
                ..DialSettings::default()
            }),
        }))
    });

    Arc::new(KafkaTls {
        tls,
        tunnel,
        cached: Mutex::default(),
    })
}

/// Returns warnings on `argument` for the TLS settings that the Kafka client cannot apply.
pub fn tls_warnings(
    argument: &'static str,
    server_name: &str,
    min_version: &str,
    max_version: &str,
) -> Vec<ArgumentWarning> {
    let mut warnings = Vec::new();
    if server_name.is_empty() && (min_version.ends_with('3') || max_version.ends_with('2')) {
        let why = "restricts the TLS version, which has no effect: the Kafka client uses TLS 1.3 \
                   if the broker supports it, and otherwise TLS 1.2";
        warnings.push((argument, why.to_owned()));
    }
    warnings
}

/// Connects with rustls, which can send and verify a name other than the broker's host.
#[derive(Debug)]
struct ServerNameDialer {
    dialer: Dialer,
    has_certificate: bool,
}

impl BrokerDialer for ServerNameDialer {
    fn dial<'a>(
        &'a self,
        broker: &'a str,
    ) -> BoxFuture<'a, Result<Box<dyn BrokerStream>, BoxError>> {
        Box::pin(async move {
            let destination = format!("https://{broker}").parse()?;
            let stream = self.dialer.dial(&destination, None).await?;
            Ok(Box::new(stream) as Box<dyn BrokerStream>)
        })
    }

    fn has_credentials(&self) -> bool {
        self.has_certificate
    }
}

#[derive(Debug)]
struct KafkaTls {
    tls: Arc<ClientTls>,
    tunnel: Option<Arc<BrokerTunnel>>,
    cached: Mutex<Option<(Arc<rustls::ClientConfig>, Arc<TlsOptions>)>>,
}

impl TlsProvider for KafkaTls {
    fn tunnel(&self) -> Option<Arc<BrokerTunnel>> {
        self.tunnel.clone()
    }

    fn current(&self) -> Result<Arc<TlsOptions>, BoxError> {
        let config = self.tls.config()?;
        let mut cached = self.cached.lock();
        match &*cached {
            Some((source, options)) if Arc::ptr_eq(source, &config) => Ok(options.clone()),
            _ => Ok(cached.insert((config, Arc::new(self.load()?))).1.clone()),
        }
    }
}

impl KafkaTls {
    fn load(&self) -> Result<TlsOptions, PemError> {
        let settings = self.tls.settings();
        let verifies_chain = !self.tls.skips_verification();
        let trusts_system = settings.ca.is_none() || settings.system_ca;

        let mut ca_pem = String::new();
        let mut anchors = None;
        if verifies_chain {
            ca_pem = read_pem(settings.ca.as_ref())?;
            if !ca_pem.is_empty() {
                anchors = write_anchors(&ca_pem)
                    .inspect_err(|error| {
                        tracing::warn!(%error, "the Kafka client can trust only root CAs");
                    })
                    .ok();
            }
            if trusts_system {
                ca_pem.extend(system_certificates());
            }
        }

        let suites = settings.cipher_suites.iter().map(String::as_str);
        let suites: Vec<_> = suites
            .filter(|name| {
                name.starts_with("TLS_ECDHE_")
                    && (name.contains("_GCM_") || name.contains("_CHACHA20_"))
            })
            .collect();
        let curves = settings.curves.iter().filter(|name| *name != "P521");
        let curves: Vec<_> = curves.map(|name| name.replace('P', "P-")).collect();

        Ok(TlsOptions {
            ca_pem,
            anchors,
            certificate_pem: read_pem(settings.certificate.as_ref())?,
            key_pem: read_pem(settings.key.as_ref())?,
            cipher_suites: if suites.is_empty() {
                SECURE_SUITES.to_owned()
            } else {
                suites.join(":")
            },
            curves: curves.join(":"),
            verifies_chain,
        })
    }
}

/// Reads PEM text without empty lines, which OpenSSL rejects.
fn read_pem(source: Option<&PemSource>) -> Result<String, PemError> {
    let text = source.map(PemSource::read).transpose()?.unwrap_or_default();
    Ok(text
        .lines()
        .filter(|line| !line.is_empty())
        .flat_map(|line| [line, "\n"])
        .collect())
}

/// The system's CAs as PEM blocks. The bundled OpenSSL does not know where they are.
fn system_certificates() -> impl Iterator<Item = String> {
    rustls_native_certs::load_native_certs()
        .certs
        .into_iter()
        .map(|der| encode_pem("CERTIFICATE", &der))
}

/// Marks certificates as trusted, in a file that exists only in memory.
fn write_anchors(ca_pem: &str) -> Result<TrustAnchorFile, BoxError> {
    let mut file = File::from(memfd_create("kafka-ca", MemfdFlags::CLOEXEC)?);
    for certificate in CertificateDer::pem_slice_iter(ca_pem.as_bytes()) {
        let trusted = [&*certificate?, SERVER_AUTH_TRUST].concat();
        file.write_all(encode_pem("TRUSTED CERTIFICATE", &trusted).as_bytes())?;
    }

    let anchors = TrustAnchorFile(file);
    // This fails if /proc is not mounted.
    File::open(anchors.path())?;
    Ok(anchors)
}

fn encode_pem(label: &str, der: &[u8]) -> String {
    let lines: Vec<_> = der.chunks(48).map(|chunk| STANDARD.encode(chunk)).collect();
    format!(
        "-----BEGIN {label}-----\n{}\n-----END {label}-----\n",
        lines.join("\n")
    )
}
