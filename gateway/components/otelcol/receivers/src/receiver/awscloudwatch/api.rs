//! Lists the log groups and events of CloudWatch Logs.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use bytes::Bytes;
use cloud::sigv4::{AwsEndpoint, AwsStatusError, CredentialScope, Sigv4, Sigv4Signer, endpoint};
use engine::{
    batch::WorkingMemory,
    graph::{ComponentError, ErrorContext},
};
use serde::Deserialize;
use serde_json::{Value, json};
use support::{
    blocks::http_client::{self, HttpClient, HttpClientArguments},
    rate_limited_log::RateLimitedLog,
};
use xxhash_rust::xxh3::xxh3_64;

use super::arguments::{Arguments, GroupsBlock, StreamsBlock};

/// A search of a large group can take tens of seconds.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(120);

/// Estimated memory per byte of a response, for its records and their encoding.
const MEMORY_FACTOR: usize = 5;

#[derive(Debug, thiserror::Error)]
#[error("CloudWatch Logs returned the same page token twice")]
pub(super) struct RepeatedTokenError;

/// Streams of a log group that are read together and share a checkpoint.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct LogSelection {
    pub(super) group: String,
    stream: String,
    is_prefix: bool,
    /// Whether it is normal that the group or stream does not exist.
    is_discovered: bool,
}

impl LogSelection {
    /// Returns selections that do not overlap. Each name gets its own, so that adding one to the
    /// configuration keeps the checkpoints of the others.
    fn of_group(group: &str, streams: &StreamsBlock, is_discovered: bool) -> Vec<Self> {
        let select = |stream: &str, is_prefix| Self {
            group: group.to_owned(),
            stream: stream.to_owned(),
            is_prefix,
            is_discovered,
        };
        let mut all: Vec<Self> = streams
            .prefixes
            .iter()
            .map(|prefix| select(prefix, true))
            .collect();
        all.extend(streams.names.iter().map(|name| select(name, false)));
        if all.is_empty() {
            all.push(select("", true));
        }
        all.retain(|one| {
            !streams.prefixes.iter().any(|prefix| {
                one.stream.starts_with(prefix) && !(one.is_prefix && one.stream == *prefix)
            })
        });
        all
    }

    /// Returns the first request for an inclusive range of Unix milliseconds.
    pub(super) fn request(&self, start: u64, end: u64, limit: u16) -> Value {
        // CloudWatch always interleaves streams by time, but emulators need the flag.
        let mut request = json!({"logGroupName": self.group, "startTime": start, "endTime": end, "limit": limit, "interleaved": true});
        if !self.is_prefix {
            request["logStreamNames"] = json!([self.stream]);
        } else if !self.stream.is_empty() {
            request["logStreamNamePrefix"] = json!(self.stream);
        }
        request
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct LogEvent {
    pub(super) event_id: String,
    pub(super) log_stream_name: String,
    #[serde(default)]
    pub(super) message: String,
    pub(super) timestamp: u64,
    #[serde(default)]
    pub(super) ingestion_time: u64,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct EventPage {
    pub(super) events: Vec<LogEvent>,
    pub(super) next_token: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct GroupPage {
    log_groups: Vec<LogGroup>,
    next_token: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct LogGroup {
    log_group_name: String,
}

#[derive(Default, Deserialize)]
struct IdentityResponse {
    #[serde(rename = "GetCallerIdentityResult", alias = "Error")]
    outcome: IdentityOutcome,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct IdentityOutcome {
    account: String,
    code: String,
    message: String,
}

/// Points `request` at the next page, if there is one. Even an empty page can have a successor.
pub(super) fn next_page(
    request: &mut Value,
    token: Option<String>,
) -> Result<bool, RepeatedTokenError> {
    let Some(token) = token.filter(|token| !token.is_empty()) else {
        return Ok(false);
    };
    if request["nextToken"] == token {
        return Err(RepeatedTokenError);
    }
    request["nextToken"] = token.into();
    Ok(true)
}

pub(super) struct LogsClient {
    logs: AwsEndpoint,
    pub(super) account: String,
}

impl LogsClient {
    pub(super) async fn connect(arguments: &Arguments) -> Result<Self, ComponentError> {
        let variable = |name: &str| match name {
            "AWS_EC2_METADATA_SERVICE_ENDPOINT" if !arguments.imds_endpoint.is_empty() => {
                Some(arguments.imds_endpoint.clone())
            }
            name => std::env::var(name).ok(),
        };
        let block = Sigv4 {
            profile: arguments.profile.clone(),
            region: arguments.region.clone(),
            ..Sigv4::default()
        };
        let signer = Arc::new(Sigv4Signer::anywhere(&block, variable)?);
        let client = HttpClient::new(&HttpClientArguments {
            proxy_from_environment: true,
            ..HttpClientArguments::default()
        })?;

        let service = |name: &str, host: &str| -> Result<AwsEndpoint, ComponentError> {
            let url = endpoint((name, host), &arguments.region, variable);
            Ok(AwsEndpoint {
                client: client.clone(),
                signer: signer.clone(),
                scope: CredentialScope {
                    region: arguments.region.clone(),
                    service: host.to_owned(),
                },
                url: http_client::url(&url).with_context(|| format!("the endpoint for {name}"))?,
                timeout: REQUEST_TIMEOUT,
            })
        };

        let logs = service("CLOUDWATCH_LOGS", "logs")?;
        let sts = service("STS", "sts")?;
        let response = sts
            .post_form("Action=GetCallerIdentity&Version=2011-06-15".to_owned())
            .await?;
        let identity: IdentityResponse =
            quick_xml::de::from_reader(&response.body()[..]).unwrap_or_default();
        let IdentityOutcome {
            account,
            code,
            message,
        } = identity.outcome;
        if account.is_empty() {
            let error = AwsStatusError {
                service: "STS",
                action: "GetCallerIdentity",
                status: response.status(),
                code,
                message,
            };
            return Err(error).context("failed to get the account ID");
        }
        Ok(Self { logs, account })
    }

    pub(super) fn region(&self) -> &str {
        &self.logs.scope.region
    }

    /// Identifies the checkpoint of a selection. Names of groups and streams cannot contain colons.
    pub(super) fn key(&self, selection: &LogSelection) -> u64 {
        let LogSelection {
            group,
            stream,
            is_prefix,
            ..
        } = selection;
        xxh3_64(
            format!(
                "{}:{}:{group}:{stream}:{is_prefix}",
                self.account,
                self.region()
            )
            .as_bytes(),
        )
        .max(1)
    }

    pub(super) async fn selections(
        &self,
        groups: &GroupsBlock,
        limits: &RateLimitedLog,
    ) -> Result<BTreeSet<LogSelection>, ComponentError> {
        if !groups.named.is_empty() {
            return Ok(groups
                .named
                .iter()
                .flat_map(|named| LogSelection::of_group(&named.group_name, &named.streams, false))
                .collect());
        }

        let search = groups.autodiscover.clone().unwrap_or_default();
        let mut request = json!({});
        let mut found = Vec::new();
        if !search.prefix.is_empty() {
            request["logGroupNamePrefix"] = json!(search.prefix);
        }
        let limit = search.limit.unwrap_or(usize::MAX);
        while found.len() <= limit {
            let body = self.call("DescribeLogGroups", &request).await?;
            let page: GroupPage =
                serde_json::from_slice(&body).context("invalid response to DescribeLogGroups")?;
            found.extend(page.log_groups);
            if !next_page(&mut request, page.next_token)? {
                break;
            }
        }

        if found.len() > limit {
            limits.limit_reached(
                "groups",
                format_args!("reading only the first {limit} CloudWatch log groups; raise limit or set prefix in autodiscover"),
            );
            found.truncate(limit);
        }
        let streams = search.streams.unwrap_or_default();
        Ok(found
            .iter()
            .flat_map(|group| LogSelection::of_group(&group.log_group_name, &streams, true))
            .collect())
    }

    pub(super) async fn events(
        &self,
        selection: &LogSelection,
        request: &Value,
        memory: &mut WorkingMemory,
    ) -> Result<EventPage, ComponentError> {
        let body = match self.call("FilterLogEvents", request).await {
            Err(error) if selection.is_discovered && is_not_found(&error) => {
                return Ok(EventPage::default());
            }
            result => result?,
        };
        memory.reserve(MEMORY_FACTOR * body.len())?;
        serde_json::from_str(&protos::lenient::repair_json(&body))
            .context("invalid response to FilterLogEvents")
    }

    async fn call(&self, action: &'static str, request: &Value) -> Result<Bytes, ComponentError> {
        let target = format!("Logs_20140328.{action}");
        let response = self.logs.post_json(&target, request).await?;
        if !response.status().is_success() {
            return Err(AwsStatusError::from_json("CloudWatch Logs", action, &response).into());
        }
        Ok(response.into_body())
    }
}

fn is_not_found(error: &ComponentError) -> bool {
    error
        .downcast_ref::<AwsStatusError>()
        .is_some_and(|error| error.code.ends_with("ResourceNotFoundException"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overlapping_streams_are_selected_once() {
        let streams: StreamsBlock =
            support::testing::decode("prefixes = [\"ab\", \"a\"]\nnames = [\"a\", \"ac\", \"b\"]")
                .unwrap();
        let selections = LogSelection::of_group("group", &streams, false);
        assert_eq!(selections.len(), 2);
        assert_eq!(selections[0].request(0, 1, 1)["logStreamNamePrefix"], "a");
        assert_eq!(
            selections[1].request(0, 1, 1)["logStreamNames"],
            json!(["b"])
        );
    }
}
