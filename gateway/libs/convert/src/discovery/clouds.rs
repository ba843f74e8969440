//! The service discovery keys of cloud providers other than AWS.

use crate::{
    body::{BlockBody, quote},
    http_client::{CLIENT, TLS, TRANSPORT},
    table::{
        Converter, FieldMapping, also, block, boolean, custom, duration, elsewhere, group, number,
        text, texts,
    },
    yaml::YamlNode,
};

const INTERVAL: FieldMapping = duration("refresh_interval").default("60s");
const PORT: FieldMapping = number("port").default("80");

pub(super) const AZURE: &[FieldMapping] = &[
    text("environment").default("AzurePublicCloud"),
    text("subscription_id"),
    text("resource_group"),
    duration("refresh_interval").default("5m"),
    PORT,
    custom("authentication_method", azure_authentication).absent("OAuth"),
    elsewhere("client_id"),
    elsewhere("client_secret"),
    elsewhere("tenant_id"),
    also(TRANSPORT),
];

/// Each authentication method has its own block.
fn azure_authentication(converter: &mut Converter, source: &YamlNode, body: &mut BlockBody) {
    let (name, keys): (_, &[&str]) = match converter.constant(source, "authentication_method") {
        "" | "OAuth" => ("oauth", &["client_id", "tenant_id", "client_secret"]),
        "ManagedIdentity" => ("managed_identity", &["client_id"]),
        "SDK" => ("sdk_auth", &["tenant_id"]),
        "WorkloadIdentity" => ("workload_identity", &[]),
        _ => {
            let message = "`authentication_method` must be `OAuth`, `ManagedIdentity`, `SDK` or \
                           `WorkloadIdentity`";
            converter.report.error(source.line, message);
            return;
        }
    };
    let mut credentials = BlockBody::default();
    for key in keys {
        let value = source.get(key).map(|value| converter.text(value));
        credentials.set(key, value.unwrap_or_else(|| quote("")));
    }
    body.block(name, credentials);
}

pub(super) const DIGITALOCEAN: &[FieldMapping] = &[
    text("role").default("droplets"),
    INTERVAL,
    PORT,
    text("bearer_token"),
    text("bearer_token_file"),
    group("authorization", BEARER_TOKEN),
    also(TRANSPORT),
];

const BEARER_TOKEN: &[FieldMapping] = &[
    custom("type", |converter, source, _| {
        converter.require(source, "type", "Bearer", "use an API token");
    }),
    text("credentials").named("bearer_token"),
    text("credentials_file").named("bearer_token_file"),
];

pub(super) const GCE: &[FieldMapping] = &[
    text("project"),
    text("zone"),
    text("filter"),
    INTERVAL,
    PORT,
    text("tag_separator").default(","),
];

pub(super) const HETZNER: &[FieldMapping] = &[
    text("role"),
    text("label_selector"),
    INTERVAL,
    PORT,
    also(CLIENT),
];

pub(super) const VULTR: &[FieldMapping] = &[INTERVAL, PORT, also(CLIENT)];

pub(super) const IONOS: &[FieldMapping] = &[text("datacenter_id"), INTERVAL, PORT, also(CLIENT)];

pub(super) const LINODE: &[FieldMapping] = &[
    text("region"),
    text("tag_separator").default(","),
    INTERVAL,
    PORT,
    also(CLIENT),
];

pub(super) const OCI: &[FieldMapping] = &[
    text("region"),
    texts("compartments"),
    text("auth").default("api_key"),
    text("tenancy"),
    text("user"),
    text("fingerprint"),
    text("key_file"),
    text("key_passphrase"),
    text("key_passphrase_file"),
    INTERVAL,
    PORT,
    also(CLIENT),
];

pub(super) const OPENSTACK: &[FieldMapping] = &[
    text("role"),
    text("region"),
    text("identity_endpoint"),
    text("username"),
    text("userid"),
    text("password"),
    text("project_name"),
    text("project_id"),
    text("domain_name"),
    text("domain_id"),
    text("application_credential_name"),
    text("application_credential_id"),
    text("application_credential_secret"),
    boolean("all_tenants"),
    text("availability").default("public"),
    INTERVAL,
    PORT,
    block("tls_config", TLS),
];

pub(super) const OUTSCALE: &[FieldMapping] = &[
    text("region").default("eu-west-2"),
    text("endpoint"),
    text("access_key"),
    text("secret_key"),
    text("secret_key_file"),
    INTERVAL,
    PORT,
    also(CLIENT),
];

pub(super) const OVHCLOUD: &[FieldMapping] = &[
    text("service"),
    text("endpoint").default("ovh-eu"),
    text("application_key"),
    text("application_secret"),
    text("consumer_key"),
    INTERVAL,
];

pub(super) const SCALEWAY: &[FieldMapping] = &[
    text("role"),
    text("project_id"),
    text("api_url").default("https://api.scaleway.com"),
    text("zone").default("fr-par-1"),
    text("access_key"),
    text("secret_key"),
    text("secret_key_file"),
    text("name_filter"),
    texts("tags_filter"),
    INTERVAL,
    PORT,
    also(CLIENT),
];

pub(super) const STACKIT: &[FieldMapping] = &[
    text("project"),
    text("region").default("eu01"),
    text("endpoint"),
    text("service_account_key"),
    text("service_account_key_path"),
    text("private_key"),
    text("private_key_path"),
    text("credentials_file_path"),
    INTERVAL,
    PORT,
    also(CLIENT),
];

pub(super) const TRITON: &[FieldMapping] = &[
    text("account"),
    text("role").default("container"),
    text("dns_suffix"),
    text("endpoint"),
    texts("groups"),
    number("port").default("9163"),
    number("version").default("1"),
    INTERVAL,
    block("tls_config", TLS),
];
