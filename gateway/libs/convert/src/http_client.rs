//! Converts Prometheus's common HTTP client settings.

use crate::{
    body::{BlockBody, list, quote},
    table::{
        Converter, FieldKind, FieldMapping, also, any, block, boolean, custom, elsewhere, map,
        sorted_object, text, texts, texts_map,
    },
    yaml::YamlNode,
};

/// The keys of `tls_config`.
pub(crate) const TLS: &[FieldMapping] = &[
    text("ca").named("ca_pem"),
    text("ca_file"),
    text("cert").named("cert_pem"),
    text("cert_file"),
    text("key").named("key_pem"),
    text("key_file"),
    text("server_name"),
    boolean("insecure_skip_verify"),
    text("min_version"),
    text("max_version"),
];

const PROXY: &[FieldMapping] = &[
    text("proxy_url"),
    text("no_proxy"),
    boolean("proxy_from_environment"),
    texts_map("proxy_connect_header"),
];

const BASIC_AUTH: &[FieldMapping] = &[
    text("username"),
    text("username_file"),
    text("password"),
    text("password_file"),
];

const AUTHORIZATION: &[FieldMapping] = &[
    text("type").required().absent("Bearer"),
    text("credentials"),
    text("credentials_file"),
];

const OAUTH2: &[FieldMapping] = &[
    text("client_id"),
    custom("client_secret", convert_client_secret).absent("none"),
    text("client_secret_file"),
    text("grant_type"),
    text("client_certificate_key"),
    text("client_certificate_key_file"),
    text("client_certificate_key_id"),
    text("signature_algorithm"),
    text("iss"),
    text("audience"),
    any("claims"),
    texts("scopes"),
    text("token_url"),
    map("endpoint_params"),
    also(PROXY),
    block("tls_config", TLS),
];

/// The HTTP client keys that appear inline in many sections.
pub(crate) const CLIENT: &[FieldMapping] =
    &[also(CREDENTIALS), block("oauth2", OAUTH2), also(TRANSPORT)];

/// The HTTP client keys other than credentials.
pub(crate) const TRANSPORT: &[FieldMapping] = &[
    also(PROXY),
    block("tls_config", TLS),
    boolean("follow_redirects").default("true"),
    boolean("enable_http2").default("true"),
    custom("http_headers", convert_headers),
];

const CREDENTIALS: &[FieldMapping] = &[
    block("basic_auth", BASIC_AUTH),
    block("authorization", AUTHORIZATION),
    custom("bearer_token", |converter, client, body| {
        convert_bearer(converter, client, "bearer_token", "credentials", body)
    }),
    custom("bearer_token_file", |converter, client, body| {
        convert_bearer(
            converter,
            client,
            "bearer_token_file",
            "credentials_file",
            body,
        );
    }),
];

/// Converts the deprecated bearer token keys to `authorization`, as Prometheus does.
fn convert_bearer(
    converter: &mut Converter,
    client: &YamlNode,
    key: &str,
    name: &str,
    body: &mut BlockBody,
) {
    if let Some(value) = client.get(key) {
        let mut authorization = BlockBody::default();
        authorization.set("type", quote("Bearer"));
        authorization.set(name, converter.text(value));
        body.block("authorization", authorization);
    }
}

/// Prometheus allows a client without a secret, which the `oauth2` block requires to be explicit.
fn convert_client_secret(converter: &mut Converter, oauth2: &YamlNode, body: &mut BlockBody) {
    if let Some(secret) = oauth2.get("client_secret") {
        body.set("client_secret", converter.text(secret));
    } else if oauth2.get("client_secret_file").is_none() {
        body.set("client_secret", quote(""));
    }
}

fn convert_headers(converter: &mut Converter, client: &YamlNode, body: &mut BlockBody) {
    const HEADER: &[FieldMapping] = &[
        elsewhere("values"),
        elsewhere("secrets"),
        elsewhere("files"),
    ];
    let Some(headers) = client.get("http_headers") else {
        return;
    };
    let mut found = Vec::new();
    let mut header_files = Vec::new();
    for header in headers.entries() {
        converter.convert(HEADER, &header.value);
        let values = ["values", "secrets"].map(|key| header.value.get(key));
        let values = values.into_iter().flatten().flat_map(YamlNode::elements);
        let values: Vec<_> = values.map(|value| converter.text(value)).collect();
        found.push((header.key.clone(), list(&values)));

        if let Some(files) = header.value.get("files") {
            let paths = converter.collection(FieldKind::Texts, files);
            header_files.push((header.key.clone(), paths));
        }
    }
    body.set("http_headers", sorted_object(found));
    if !header_files.is_empty() {
        body.set("http_header_files", sorted_object(header_files));
    }
}
