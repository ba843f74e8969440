//! Asks Marathon for the tasks of its applications, again and again.
//!
//! ```alloy
//! discovery.marathon "apps" {
//!     servers = ["http://marathon:8080"]
//! }
//! ```

use std::time::Duration;

use bytes::Bytes;
use engine::discovery::{SOURCE_BYTES_MAX, Target};
use http::{HeaderMap, HeaderValue, Request, Uri, header};
use rand::seq::IndexedRandom;
use serde_json::Value;
use syntax::Secret;

use super::{
    json::{Labels, below, list, read, text},
    source::{Looking, TargetSource},
};
use crate::blocks::http_client::{HttpClient, HttpClientArguments};

/// Which Marathon is asked.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct Arguments {
    /// URLs of the servers, of which one is asked at a time.
    #[attr]
    servers: Vec<String>,
    /// Token of DC/OS, which is sent in its own way.
    #[attr]
    auth_token: Option<Secret>,
    /// Path of a file with that token, read for each request.
    #[attr(file, default)]
    auth_token_file: String,
    /// How often Marathon is asked.
    #[attr(default = "30s")]
    refresh_interval: Duration,
    #[squash]
    client: HttpClientArguments,
}

impl Arguments {
    fn check(&self) -> Result<(), (&'static str, String)> {
        if self.refresh_interval.is_zero() {
            return Err(("refresh_interval", "must be above zero".to_owned()));
        }
        if self.servers.is_empty() {
            return Err(("servers", "names none".to_owned()));
        }
        for server in &self.servers {
            let place = self.client.at(server);
            place.map_err(|why| ("servers", format!("has one that {why}")))?;
        }
        let tokens = [!self.token().is_empty(), !self.auth_token_file.is_empty()];
        match tokens {
            [true, true] => Err((
                "auth_token",
                "and auth_token_file are both set, keep one".to_owned(),
            )),
            [false, false] => Ok(()),
            _ if self.client.has_credentials() => Err((
                "auth_token",
                "and other credentials are both set, keep one".to_owned(),
            )),
            _ => Ok(()),
        }
    }

    fn token(&self) -> &str {
        self.auth_token.as_ref().map_or("", Secret::expose)
    }
}

/// The servers of a Marathon.
#[derive(Debug)]
pub struct Marathon {
    arguments: Arguments,
    servers: Vec<(Uri, HttpClient)>,
}

/// The component.
pub type Component = Looking<Marathon>;

impl TargetSource for Marathon {
    type Arguments = Arguments;
    const FAILURES: &'static str = "prometheus_sd_marathon_failures";

    fn new(arguments: Arguments) -> Result<Self, String> {
        let server = |text: &String| {
            let (url, client) = arguments.client.at(text)?;
            let url = below(&url, "/v2/apps/", &[("embed", "apps.tasks")])?;
            Ok::<_, String>((url, HttpClient::new(&client)?))
        };
        let servers = arguments
            .servers
            .iter()
            .map(server)
            .collect::<Result<_, _>>()?;
        Ok(Self { arguments, servers })
    }

    fn refresh_interval(&self) -> Duration {
        self.arguments.refresh_interval
    }

    async fn targets(&self) -> Result<Vec<Target>, String> {
        let (url, client) = self
            .servers
            .choose(&mut rand::rng())
            .ok_or("there is no server")?;
        let private = self.authorization().await?;
        let mut request = Request::new(Bytes::new());
        *request.uri_mut() = url.clone();
        let answer = client.deliver(request, &private, Duration::MAX, SOURCE_BYTES_MAX);
        let found = read(url, &answer.await?)?;
        Ok(list(&found["apps"]).iter().flat_map(targets).collect())
    }
}

impl Marathon {
    async fn authorization(&self) -> Result<HeaderMap, String> {
        let token = match self.arguments.auth_token_file.as_str() {
            "" => self.arguments.token().to_owned(),
            path => {
                let read = tokio::fs::read_to_string(path).await;
                let read = read.map_err(|error| format!("cannot read {path}: {error}"))?;
                read.trim().to_owned()
            }
        };
        let mut headers = HeaderMap::new();
        if !token.is_empty() {
            let value = HeaderValue::from_str(&format!("token={token}"));
            let mut value = value.map_err(|_| "the token cannot stand in a header".to_owned())?;
            value.set_sensitive(true);
            headers.insert(header::AUTHORIZATION, value);
        }
        Ok(headers)
    }
}

/// The ports that an application has, each with its labels, and how these are called. A port of 0 is found
/// with each task.
fn ports(app: &Value, is_container_network: bool) -> (Vec<(u64, &Value)>, &'static str) {
    let container = &app["container"];
    // Where they are stood elsewhere before Marathon 1.5.
    let mappings = [
        &container["portMappings"],
        &container["docker"]["portMappings"],
    ];
    let mappings = mappings
        .into_iter()
        .find(|mappings| !list(mappings).is_empty());
    let number = |value: &Value| value.as_u64().unwrap_or_default();
    if let Some(mappings) = mappings {
        let name = if is_container_network {
            "containerPort"
        } else {
            "hostPort"
        };
        let ports = list(mappings).iter();
        let ports = ports.map(|port| (number(&port[name]), &port["labels"]));
        return (ports.collect(), "port_mapping_label_");
    }
    // A port that is not required is the service's and not that where a task listens.
    let is_required = app["requirePorts"] == true;
    let ports = list(&app["portDefinitions"]).iter();
    let ports = ports.map(|port| {
        let number = if is_required {
            number(&port["port"])
        } else {
            0
        };
        (number, &port["labels"])
    });
    (ports.collect(), "port_definition_label_")
}

/// The targets that an application is: one for each port of each task.
fn targets(app: &Value) -> Vec<Target> {
    let mut common = Labels::new("__meta_marathon_");
    common.set("app", &app["id"]);
    common.set("image", &app["container"]["docker"]["image"]);
    common.set_each("app_label_", &app["labels"]);
    let is_container_network = app["networks"][0]["mode"] == "container";
    let (ports, label) = ports(app, is_container_network);
    let mut targets = Vec::new();
    for task in list(&app["tasks"]) {
        let own: Vec<u64> = list(&task["ports"])
            .iter()
            .filter_map(Value::as_u64)
            .collect();
        let ports = match ports.is_empty() {
            true => own.iter().map(|port| (*port, &Value::Null)).collect(),
            false => ports.clone(),
        };
        let address = text(&task["ipAddresses"][0]["ipAddress"]);
        let host = match is_container_network && !address.is_empty() {
            true => address,
            false => text(&task["host"]),
        };
        for (index, (port, its)) in ports.iter().enumerate() {
            let port = match port {
                0 if own.len() == ports.len() => own[index],
                port => *port,
            };
            let mut labels = common.clone();
            labels.set("task", &task["id"]);
            labels.set_text("port_index", index.to_string());
            labels.set_each(label, its);
            targets.push(labels.at(&host, port));
        }
    }
    targets
}
