//! The detectors that read environment variables, local files and local agents.

use docker_client::DockerClient;
use otelcol_shared::host_env::HostEnvironment;
use percent_encoding::percent_decode_str;
use serde_json::Value as Json;

use super::{
    detected::{DetectedAttributes, DetectionError},
    toggles::{AttributeToggles, attribute_catalog},
};

attribute_catalog! {
    Consul: ["cloud.region", "host.id", "host.name"] or [];
    DockerEngine: ["host.name", "os.type"] or [];
    Heroku: ["cloud.provider", "heroku.app.id", "heroku.dyno.id", "heroku.release.commit",
        "heroku.release.creation_timestamp", "service.instance.id", "service.name",
        "service.version"] or [];
}

/// The attributes to take from the Dynatrace agent's metadata.
const DYNATRACE: [&str; 3] = ["dt.entity.host", "host.name", "dt.smartscape.host"];

type Detected = Result<DetectedAttributes, DetectionError>;

/// Parses the comma-separated `key=value` pairs in `OTEL_RESOURCE_ATTRIBUTES`.
pub(super) fn env(host_env: &HostEnvironment) -> Detected {
    let pairs = host_env.variable("OTEL_RESOURCE_ATTRIBUTES");
    let pairs = pairs
        .or_else(|| host_env.variable("OTEL_RESOURCE"))
        .unwrap_or_default();
    let mut attributes = DetectedAttributes::default();
    let pairs = pairs.trim().trim_end_matches(',');
    for pair in pairs.split(',').filter(|_| !pairs.is_empty()) {
        let invalid = || {
            DetectionError::Failed(format!(
                "OTEL_RESOURCE_ATTRIBUTES contains {pair:?}, expected key=value"
            ))
        };
        let (key, value) = pair.split_once('=').ok_or_else(invalid)?;
        let key = key.trim();
        // A plus sign is a space, as in a URL query.
        let value = value.trim().replace('+', " ");
        let value = percent_decode_str(&value)
            .decode_utf8()
            .map_err(|_| invalid())?;
        if key.is_empty() || !pair.is_ascii() {
            return Err(invalid());
        }
        attributes.add(key, &*value);
    }
    Ok(attributes)
}

pub(super) fn heroku(host_env: &HostEnvironment) -> Detected {
    let dyno = host_env.variable("HEROKU_DYNO_ID");
    let app = host_env.variable("HEROKU_APP_ID");
    if dyno.is_none() && app.is_none() {
        let why = "neither HEROKU_DYNO_ID nor HEROKU_APP_ID is set";
        return Err(DetectionError::Missing(why.to_owned()));
    }
    let mut attributes = DetectedAttributes::conventional([]);
    attributes.add_known("cloud.provider", app.as_ref().map(|_| "heroku"));
    attributes.add_known("heroku.app.id", app);
    attributes.add_known("service.instance.id", dyno);
    for (attribute, variable) in [
        ("service.name", "HEROKU_APP_NAME"),
        (
            "heroku.release.creation_timestamp",
            "HEROKU_RELEASE_CREATED_AT",
        ),
        ("service.version", "HEROKU_RELEASE_VERSION"),
        ("heroku.release.commit", "HEROKU_SLUG_COMMIT"),
    ] {
        attributes.add_known(attribute, host_env.variable(variable));
    }
    Ok(attributes)
}

pub(super) fn dynatrace(host_env: &HostEnvironment) -> Detected {
    let file = host_env.file("/var/lib/dynatrace/enrichment/dt_host_metadata.properties");
    let mut attributes = DetectedAttributes::default();
    for line in file.unwrap_or_default().lines() {
        if let Some((key, value)) = line.split_once('=')
            && DYNATRACE.contains(&key)
            && !value.is_empty()
        {
            attributes.add(key, value.trim());
        }
    }
    Ok(attributes)
}

/// Queries the Docker daemon at `DOCKER_HOST` or the default socket.
pub(super) async fn docker(host_env: &HostEnvironment) -> Detected {
    let engine = DockerClient::from_variables(|name| host_env.variable(name), host_env.limit)?;
    let info = engine
        .system_info()
        .await
        .map_err(|error| error.to_string())?;
    let mut attributes = DetectedAttributes::conventional([]);
    attributes.add_known("host.name", info.name);
    attributes.add_known("os.type", info.os_type);
    Ok(attributes)
}

/// Configures the Consul detector.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(super) struct ConsulBlock {
    /// Address of the agent as `host:port`, optionally with `http://`. Defaults to
    /// `CONSUL_HTTP_ADDR`, and then to `127.0.0.1:8500`.
    #[attr(default)]
    address: String,
    /// Datacenter to query. Defaults to the agent's.
    #[attr(default)]
    datacenter: String,
    /// Node metadata keys to add.
    #[attr(default)]
    meta: Vec<String>,
    /// Namespace to query.
    #[attr(default)]
    namespace: String,
    /// ACL token. Defaults to `CONSUL_HTTP_TOKEN`.
    #[attr]
    token: Option<syntax::Secret>,
    /// Selects the attributes to add.
    #[block(default)]
    pub(super) resource_attributes: AttributeToggles<Consul>,
}

pub(super) async fn consul(host_env: &HostEnvironment, block: &ConsulBlock) -> Detected {
    let given = |text: &str| Some(text.to_owned()).filter(|text| !text.is_empty());
    let address = given(&block.address).or_else(|| host_env.variable("CONSUL_HTTP_ADDR"));
    let address = address.unwrap_or_else(|| "127.0.0.1:8500".to_owned());
    let address = if address.contains("://") {
        address
    } else {
        format!("http://{address}")
    };

    let token = block.token.as_ref().and_then(|token| given(token.expose()));
    let token = token.or_else(|| host_env.variable("CONSUL_HTTP_TOKEN"));
    let headers: Vec<_> = token
        .iter()
        .map(|token| ("X-Consul-Token", token.as_str()))
        .collect();

    let queries = [("dc", &block.datacenter), ("ns", &block.namespace)];
    let queries = queries.into_iter().filter(|(_, value)| !value.is_empty());
    let queries: Vec<String> = queries
        .map(|(name, value)| format!("{name}={value}"))
        .collect();
    let url = format!("{address}/v1/agent/self?{}", queries.join("&"));

    let info = host_env.json(&url, &headers).await?;
    let pointers = [
        ("host.name", "/Config/NodeName"),
        ("cloud.region", "/Config/Datacenter"),
        ("host.id", "/Config/NodeID"),
    ];
    let mut attributes = DetectedAttributes::conventional([]).pick(&info, &pointers);
    for key in &block.meta {
        attributes.add_known(key, info["Meta"].get(key).and_then(Json::as_str));
    }
    Ok(attributes)
}
