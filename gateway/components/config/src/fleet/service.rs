//! The three methods of the alloy-remote-config API.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use engine::{
    graph::ComponentContext,
    net::{reservation::RequestReservation, response::HttpResponse},
    telemetry::redact,
};
use http::{StatusCode, request::Parts};
use hyper::body::Incoming;
use prost::Message;
use support::{blocks::http_server::HttpRequestHandler, identity::ClientIdentifier};

use super::{
    connect::{self, ConnectError},
    groups::FleetGroup,
    inventory::{EdgeKey, EdgePoll, EdgeRecord, now_milliseconds},
    listing::{FleetSettings, FleetState},
};
use crate::remotecfg::messages::{
    ConfigStatus, EdgeReport, GetConfigResponse, RemoteConfigStatus, RevisionVerdict,
};

/// Limits a request apart from its configuration, because attributes expand when they are decoded.
const FIELDS_BYTES_MAX: usize = 256 << 10;

/// The longest strings that the inventory keeps.
const NAME_BYTES_MAX: usize = 256;
const REASON_BYTES_MAX: usize = 2048;
const PROBLEM_BYTES_MAX: usize = 512;

/// The request of any method, since their tags agree. The edge's configuration is never decoded.
#[derive(Clone, PartialEq, prost::Message)]
struct CollectorRequest {
    #[prost(string, tag = "1")]
    id: String,
    /// Older versions of Alloy send their attributes here.
    #[prost(btree_map = "string, string", tag = "2")]
    deprecated_attributes: BTreeMap<String, String>,
    /// The hash in a poll, and the name in a registration.
    #[prost(string, tag = "3")]
    hash_or_name: String,
    #[prost(btree_map = "string, string", tag = "4")]
    attributes: BTreeMap<String, String>,
    #[prost(message, optional, tag = "5")]
    status: Option<RemoteConfigStatus>,
    #[prost(message, optional, tag = "1000")]
    report: Option<EdgeReport>,
}

/// Finds the size of the edge's configuration without copying it.
#[derive(Clone, PartialEq, prost::Message)]
struct EffectiveConfigField {
    #[prost(bytes = "bytes", tag = "6")]
    encoded: Bytes,
}

impl CollectorRequest {
    fn parse(message: Bytes) -> Result<Self, ConnectError> {
        let config =
            EffectiveConfigField::decode(message.clone()).map_err(ConnectError::invalid)?;
        if message.len() - config.encoded.len() > FIELDS_BYTES_MAX {
            return Err(ConnectError::invalid(format!(
                "the attributes and the status exceed {FIELDS_BYTES_MAX} bytes"
            )));
        }
        let mut request = Self::decode(message).map_err(ConnectError::invalid)?;
        if request.attributes.is_empty() {
            request.attributes = std::mem::take(&mut request.deprecated_attributes);
        }
        Ok(request)
    }
}

#[derive(Clone, Copy)]
enum CollectorMethod {
    GetConfig,
    Register,
    Unregister,
}

/// Handles the requests of edges.
pub(super) struct FleetService {
    pub(super) clients: ClientIdentifier,
    pub(super) read_timeout: Option<Duration>,
    pub(super) settings: Arc<FleetSettings>,
    pub(super) state: Arc<FleetState>,
    pub(super) ctx: ComponentContext,
}

impl HttpRequestHandler for FleetService {
    async fn respond(&self, head: &Parts, body: Incoming) -> HttpResponse {
        connect::to_response(self.handle(head, body).await)
    }

    /// Edges poll seldom, and an idle connection needs far more memory than an inventory record.
    fn keeps_alive(&self) -> bool {
        false
    }
}

impl FleetService {
    async fn handle(&self, head: &Parts, body: Incoming) -> Result<Bytes, ConnectError> {
        let services = self.ctx.services();
        let policy = services.tenants().policy(self.ctx.id());
        let login = self
            .clients
            .require_login(self.ctx.id(), policy.as_deref(), head)
            .await?;

        // Any prefix is accepted, for a proxy that routes by path.
        let path = head
            .uri
            .path()
            .rsplit_once("/collector.v1.CollectorService/");
        let method = match (head.method.as_str(), path) {
            ("GET" | "POST", Some((_, "GetConfig"))) => CollectorMethod::GetConfig,
            ("POST", Some((_, "RegisterCollector"))) => CollectorMethod::Register,
            ("POST", Some((_, "UnregisterCollector"))) => CollectorMethod::Unregister,
            _ => {
                let message = "this port serves only the API for the remotecfg block";
                return Err(ConnectError(StatusCode::NOT_FOUND, message.to_owned()));
            }
        };
        let mut memory = RequestReservation::new(services.memory().clone());
        let message = connect::read_message(head, body, self.read_timeout, &mut memory).await?;
        self.call(method, &login, &CollectorRequest::parse(message)?)
    }

    fn call(
        &self,
        method: CollectorMethod,
        login: &[String],
        request: &CollectorRequest,
    ) -> Result<Bytes, ConnectError> {
        let group = self
            .settings
            .groups
            .iter()
            .find(|group| group.matches(login, &request.attributes));
        let key = EdgeKey {
            id: to_name(&request.id),
            login: to_name(&login.join(",")),
        };
        let update = to_record(method, group, request);
        self.state
            .inventory
            .lock()
            .record(key.clone(), update, self.settings.max_edges);

        // Alloy stops polling if its registration fails, so that needs no group.
        let CollectorMethod::GetConfig = method else {
            return Ok(Bytes::new());
        };
        // An error leaves the edge's configuration running, so a typo in a group stops no pipeline.
        let group = group.ok_or_else(|| {
            let message = format!(
                "no group matches the login {:?} and this edge's attributes",
                key.login
            );
            ConnectError(StatusCode::FORBIDDEN, message)
        })?;
        // Not a 5xx status, after which a load balancer might stop using this node for all groups.
        let (config, _) = group
            .config_of(&key.id)
            .map_err(|error| ConnectError(StatusCode::PRECONDITION_FAILED, error.to_owned()))?;
        if request.hash_or_name != config.hash {
            return Ok(config.response.clone());
        }
        let unchanged = GetConfigResponse {
            content: String::new(),
            hash: config.hash.clone(),
            not_modified: true,
        };
        Ok(unchanged.encode_to_vec().into())
    }
}

/// The part of an edge's record that one request reveals.
fn to_record(
    method: CollectorMethod,
    group: Option<&FleetGroup>,
    request: &CollectorRequest,
) -> EdgeRecord {
    let version = request.attributes.get("collector.version");
    let mut record = EdgeRecord {
        contact_time: now_milliseconds(),
        poll: EdgePoll {
            group: group.map(|group| group.name.clone()).unwrap_or_default(),
            version: to_name(version.map_or("", String::as_str)),
            ..EdgePoll::default()
        },
        ..EdgeRecord::default()
    };
    match method {
        CollectorMethod::Register => record.name = to_name(&request.hash_or_name),
        CollectorMethod::Unregister => record.has_stopped = true,
        CollectorMethod::GetConfig => add_poll(&mut record, request),
    }
    record
}

fn add_poll(record: &mut EdgeRecord, request: &CollectorRequest) {
    let to_reason = |text: &str| printable(&redact::text(text), REASON_BYTES_MAX);
    record.poll.time = record.contact_time;
    if let Some(report) = &request.report {
        record.poll.received = to_name(&report.offered);
        record.poll.report = Some(EdgeReport {
            offered: String::new(),
            reason: to_reason(&report.reason),
            running: to_name(&report.running),
            problem: printable(&redact::text(&report.problem), PROBLEM_BYTES_MAX),
            commit: to_name(&report.commit),
            ..*report
        });
        return;
    }

    record.poll.received = to_name(&request.hash_or_name);
    if let Some(status) = &request.status {
        let verdict = match status.status() {
            ConfigStatus::Unset | ConfigStatus::Applying => RevisionVerdict::Pending,
            ConfigStatus::Applied => RevisionVerdict::Loaded,
            ConfigStatus::Failed => RevisionVerdict::Failed,
        };
        record.set_status(verdict, to_reason(&status.error_message));
    }
}

fn to_name(text: &str) -> String {
    printable(text, NAME_BYTES_MAX)
}

/// Truncates a string from an edge, and replaces its control characters.
fn printable(text: &str, bytes_max: usize) -> String {
    text[..text.floor_char_boundary(bytes_max)].replace(char::is_control, " ")
}
