//! Every kind of client accepts and rejects the same server certificates.

use std::{fs, path::Path};

use futures::future::join_all;
use rcgen::{
    BasicConstraints, CertificateParams, CustomExtension, ExtendedKeyUsagePurpose, GeneralSubtree,
    IsCa, KeyPair, NameConstraints, date_time_ymd,
};
use test_support::{Gateway, TIMEOUT};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpListener,
    time::timeout,
};
use transport::tls::{PemSource, ServerTls, TlsSettings, client_certificates::ClientCertificates};

use crate::blocks::certificates::{TestCa, create_ca};

/// Components, with the arguments that make them connect to `$ADDRESS` and trust `$CA`.
const CLIENTS: [(&str, &str); 10] = [
    (
        "prometheus.scrape",
        r#"targets = [{__address__ = "$ADDRESS", __scheme__ = "https"}]
        scrape_interval = "2s"
        scrape_timeout = "2s"
        forward_to = []
        tls_config { ca_file = "$CA" }"#,
    ),
    (
        "prometheus.remote_write",
        r#"endpoint {
            url = "https://$ADDRESS"
            queue_config { batch_send_deadline = "10ms" }
            tls_config { ca_file = "$CA" }
        }"#,
    ),
    (
        "otelcol.exporter.otlp",
        r#"client {
            endpoint = "$ADDRESS"
            tls { ca_file = "$CA" }
        }"#,
    ),
    (
        "otelcol.exporter.otlphttp",
        r#"client {
            endpoint = "https://$ADDRESS"
            tls { ca_file = "$CA" }
        }"#,
    ),
    (
        "discovery.kubernetes",
        r#"role = "node"
        kubeconfig_file = "$KUBECONFIG""#,
    ),
    (
        "prometheus.exporter.blackbox",
        r#"config = "modules: {tls: {prober: http, http: {tls_config: {ca_file: '$CA'}}}}"
        targets = [{name = "server", address = "https://$ADDRESS", module = "tls"}]"#,
    ),
    (
        "prometheus.exporter.postgres",
        r#"data_source_names = ["postgres://user@$ADDRESS/db?sslmode=verify-full&sslrootcert=$CA"]"#,
    ),
    (
        "prometheus.exporter.mongodb",
        r#"mongodb_uri = "mongodb://$ADDRESS/?tls=true&tlsCAFile=$CA""#,
    ),
    (
        "prometheus.exporter.mssql",
        r#"connection_string = "sqlserver://user:secret@$ADDRESS?encrypt=strict&certificate=$CA""#,
    ),
    (
        "prometheus.exporter.redis",
        r#"redis_addr = "rediss://$ADDRESS"
        tls_ca_cert_file = "$CA""#,
    ),
];

/// Impersonation selects the client that also runs credential plugins.
const KUBECONFIG: &str = "
current-context: test
contexts: [{name: test, context: {cluster: test, user: test}}]
clusters: [{name: test, cluster: {server: 'https://$ADDRESS', certificate-authority: '$CA'}}]
users: [{name: test, user: {token: secret, as: viewer}}]
";

struct CertificateCase {
    name: &'static str,
    server: ServerTls,
    trusted_pem: String,
    is_accepted: bool,
}

/// Certificates are marked `CA:TRUE`, as `openssl req -x509` does, unless a case changes that.
fn create_cases() -> Vec<CertificateCase> {
    let root = create_ca("root", None);
    let impostor = create_ca("root", None);
    let intermediate = create_ca("intermediate", Some(&root));

    let mut template = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
    template.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let vary = |change: fn(&mut CertificateParams)| {
        let mut params = template.clone();
        change(&mut params);
        params
    };

    let ordinary = vary(|params| params.is_ca = IsCa::NoCa);
    let expired = vary(|params| params.not_after = date_time_ymd(2001, 1, 1));
    let other_name = vary(|params| {
        params.subject_alt_names = vec![rcgen::SanType::IpAddress([127, 0, 0, 2].into())]
    });
    let for_clients =
        vary(|params| params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth]);
    let critical = vary(|params| {
        let mut extension = CustomExtension::from_oid_content(&[1, 2, 3, 4], vec![5, 0]);
        extension.set_criticality(true);
        params.custom_extensions.push(extension);
    });
    let constrained = vary(|params| {
        params.name_constraints = Some(NameConstraints {
            permitted_subtrees: vec![GeneralSubtree::IpAddress("10.0.0.0/8".parse().unwrap())],
            excluded_subtrees: Vec::new(),
        });
    });
    let constrained = TestCa::self_signed(constrained, KeyPair::generate().unwrap()).unwrap();

    // Without a trusted CA, the server's own certificate is trusted.
    let table = [
        ("chain", &ordinary, &intermediate, Some(&root), true),
        ("unknown_ca", &ordinary, &impostor, Some(&root), false),
        ("marked_as_ca", &template, &root, Some(&root), true),
        ("forged", &template, &impostor, Some(&root), false),
        ("expired", &expired, &root, Some(&root), false),
        ("other_name", &other_name, &root, Some(&root), false),
        ("for_clients", &for_clients, &root, Some(&root), false),
        ("unknown_extension", &critical, &root, Some(&root), false),
        (
            "constrained",
            &template,
            &constrained,
            Some(&constrained),
            false,
        ),
        ("pinned", &template, &root, None, true),
        ("pinned_expired", &expired, &root, None, false),
    ];

    let mut cases = Vec::new();
    for (name, params, issuer, trusted, is_accepted) in table {
        let key = KeyPair::generate().unwrap();
        let leaf = params.signed_by(&key, issuer).unwrap();
        let settings = TlsSettings {
            certificate: Some(PemSource::Text(leaf.pem() + &issuer.pem())),
            key: Some(PemSource::Text(key.serialize_pem())),
            // With TLS 1.3, the PostgreSQL driver disconnects before its alert is written.
            max_version: "1.2".to_owned(),
            ..TlsSettings::default()
        };
        cases.push(CertificateCase {
            name,
            server: ServerTls::new(settings, ClientCertificates::Unasked, &[]).unwrap(),
            trusted_pem: trusted.map_or_else(|| leaf.pem(), |ca| ca.pem()),
            is_accepted,
        });
    }
    cases
}

/// Writes the files that a client reads, and returns its arguments.
fn prepare_client(
    arguments: &str,
    case: &CertificateCase,
    listener: &TcpListener,
    directory: &Path,
) -> String {
    let address = listener.local_addr().unwrap();
    let ca_file = directory.join(format!("{}.pem", case.name));
    let kubeconfig = directory.join(format!("{}.yaml", address.port()));
    let expand = |text: &str| {
        text.replace("$ADDRESS", &address.to_string())
            .replace("$CA", ca_file.to_str().unwrap())
            .replace("$KUBECONFIG", kubeconfig.to_str().unwrap())
    };

    fs::write(&ca_file, &case.trusted_pem).unwrap();
    fs::write(&kubeconfig, expand(KUBECONFIG)).unwrap();
    expand(arguments)
}

/// Scrapes the built-in exporters, and sends the results to the clients that need data to connect.
fn format_pipeline(label: &str) -> String {
    let targets: Vec<_> = CLIENTS
        .iter()
        .filter(|(component, _)| component.starts_with("prometheus.exporter."))
        .map(|(component, _)| format!("{component}.{label}.targets"))
        .collect();
    let targets = targets.join(", ");

    format!(
        r#"prometheus.scrape "{label}_exporters" {{
            targets = array.concat({targets})
            scrape_interval = "2s"
            scrape_timeout = "2s"
            forward_to = [
                prometheus.remote_write.{label}.receiver,
                otelcol.receiver.prometheus.{label}.receiver,
            ]
        }}
        otelcol.receiver.prometheus "{label}" {{
            output {{
                metrics = [
                    otelcol.exporter.otlp.{label}.input,
                    otelcol.exporter.otlphttp.{label}.input,
                ]
            }}
        }}
        "#
    )
}

/// Returns whether the client completes a handshake or sends an alert. It may time out and retry.
async fn observe_handshake(component: &str, listener: &TcpListener, server: &ServerTls) -> bool {
    loop {
        let (mut stream, _) = listener.accept().await.unwrap();
        // PostgreSQL clients first request TLS in plain text.
        if component.ends_with("postgres")
            && (stream.read_u64().await.is_err() || stream.write_all(b"S").await.is_err())
        {
            continue;
        }

        match server.accept(stream).await {
            Ok(_) => return true,
            Err(error) if error.to_string().contains("received fatal alert") => return false,
            Err(_) => {}
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn all_clients_agree_on_server_certificates() {
    let directory = tempfile::tempdir().unwrap();
    let cases = create_cases();
    let mut configuration = String::new();
    let mut servers = Vec::new();
    for case in &cases {
        configuration += &format_pipeline(case.name);
        for (component, arguments) in CLIENTS {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let arguments = prepare_client(arguments, case, &listener, directory.path());
            configuration += &format!("{component} {:?} {{\n{arguments}\n}}\n", case.name);
            servers.push((component, case, listener));
        }
    }

    let checks = servers
        .iter()
        .map(|(component, case, listener)| async move {
            let outcome = timeout(
                TIMEOUT,
                observe_handshake(component, listener, &case.server),
            )
            .await;
            (outcome != Ok(case.is_accepted))
                .then(|| format!("{component}, {}: {outcome:?}", case.name))
        });
    let start = async {
        Gateway::start(directory.path(), &configuration, &[])
            .await
            .unwrap()
    };
    let (_gateway, mismatches) = tokio::join!(start, join_all(checks));

    let mismatches: Vec<_> = mismatches.into_iter().flatten().collect();
    assert!(mismatches.is_empty(), "{mismatches:#?}");
}
