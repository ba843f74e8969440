//! Questions to Amazon Web Services. Who uses this crate signs and sends them.

use std::{
    collections::BTreeMap,
    fmt,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use bytes::Bytes;
use http::StatusCode;
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::web::Asking;

/// Times that a question is asked which AWS has no time for.
const TRIES: u32 = 4;

/// How long is waited before the second time; each time it is twice as long.
const PAUSE: Duration = Duration::from_millis(300);

/// Pages of an answer at most, each with hundreds of elements.
const PAGES: usize = 1000;

/// A part of AWS.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Api {
    /// Metrics.
    CloudWatch,
    /// Resources and their tags.
    Tagging,
    /// Who asks.
    Sts,
}

/// A role that is assumed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Role {
    /// Its name; empty for whom the process is.
    pub arn: String,
    /// What its owner wants to hear.
    pub external_id: String,
}

/// A question.
#[derive(Clone, Debug)]
pub struct Question {
    /// Whom it goes to.
    pub api: Api,
    /// Where.
    pub region: String,
    /// In whose name.
    pub role: Role,
    /// What is wanted, as the header `X-Amz-Target` says it; none for a form.
    pub target: Option<&'static str>,
    /// JSON, or a form.
    pub body: Bytes,
}

/// Sends questions.
#[derive(Clone)]
pub struct Aws(Arc<dyn Fn(Question) -> Asking + Send + Sync>);

impl Aws {
    /// One that sends them in this way, and gives up by itself.
    pub fn new(ask: impl Fn(Question) -> Asking + Send + Sync + 'static) -> Self {
        Self(Arc::new(ask))
    }
}

impl fmt::Debug for Aws {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Aws")
    }
}

/// Where and in whose name is asked, and how often it was.
#[derive(Clone, Debug)]
pub(super) struct Place {
    pub(super) aws: Aws,
    pub(super) region: String,
    pub(super) role: Role,
    pub(super) counts: Arc<Counts>,
}

/// Questions so far: AWS wants money for them.
#[derive(Debug, Default)]
pub(super) struct Counts(Mutex<BTreeMap<(&'static str, &'static str), f64>>);

impl Counts {
    pub(super) fn add(&self, metric: &'static str, name: &'static str, count: f64) {
        let mut counts = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        *counts.entry((metric, name)).or_default() += count;
    }

    pub(super) fn all(&self) -> Vec<((&'static str, &'static str), f64)> {
        let counts = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        counts.iter().map(|(key, count)| (*key, *count)).collect()
    }
}

/// Questions by what they want.
pub(super) const REQUESTS: &str = "yace_cloudwatch_requests_total";
/// Those that failed.
pub(super) const ERRORS: &str = "yace_cloudwatch_request_errors";
/// Metrics that were asked for, which is what is paid.
pub(super) const METRICS: &str = "yace_cloudwatch_getmetricdata_metrics_requested_total";
/// Questions for resources.
pub(super) const RESOURCES: &str = "yace_cloudwatch_resourcegrouptaggingapi_requests_total";

impl Place {
    async fn ask(
        &self,
        api: Api,
        target: Option<&'static str>,
        body: Bytes,
    ) -> Result<Bytes, String> {
        let mut pause = PAUSE;
        for attempt in 1.. {
            let answer = (self.aws.0)(Question {
                api,
                region: self.region.clone(),
                role: self.role.clone(),
                target,
                body: body.clone(),
            });
            let answer = answer.await?;
            if answer.status() == StatusCode::OK {
                return Ok(answer.into_body());
            }
            let why = String::from_utf8_lossy(answer.body()).into_owned();
            let is_busy = answer.status().is_server_error()
                || answer.status() == StatusCode::TOO_MANY_REQUESTS
                || why.contains("Throttling");
            if !is_busy || attempt >= TRIES {
                let status = answer.status();
                let said = serde_json::from_str(&why).unwrap_or(Value::Null);
                let said = said["message"].as_str().or(said["Message"].as_str());
                let said = said.map_or(why.trim(), |said| said);
                return Err(format!(
                    "{status}: {}",
                    said.chars().take(300).collect::<String>()
                ));
            }
            sleep(pause).await;
            pause *= 2;
        }
        Err("it was never asked".to_owned())
    }

    /// All pages of an answer: what stands in `list` of each. `token` is what the next one is asked for with.
    ///
    /// # Errors
    /// Why there is no answer.
    async fn pages(
        &self,
        (api, target, name): (Api, &'static str, &'static str),
        mut question: Value,
        (list, token): (&str, &str),
    ) -> Result<Vec<Value>, String> {
        let mut all = Vec::new();
        for _ in 0..PAGES {
            match api {
                Api::Tagging => self.counts.add(RESOURCES, "", 1.0),
                _ => self.counts.add(REQUESTS, name, 1.0),
            }
            let answer = self
                .ask(api, Some(target), question.to_string().into())
                .await;
            let answer = answer.and_then(|answer| {
                serde_json::from_slice(&answer).map_err(|error| error.to_string())
            });
            let mut answer: Value = answer.map_err(|why| {
                self.counts.add(ERRORS, name, 1.0);
                format!("{name}: {why}")
            })?;
            if let Some(Value::Array(found)) = answer.get_mut(list).map(Value::take) {
                all.extend(found);
            }
            match answer.get(token).and_then(Value::as_str) {
                Some(next) if !next.is_empty() => question[token] = next.into(),
                _ => break,
            }
        }
        Ok(all)
    }

    /// Metrics that there are.
    pub(super) async fn list(
        &self,
        namespace: &str,
        metric: &str,
        is_recent: bool,
    ) -> Result<Vec<Value>, String> {
        let mut question = json!({"Namespace": namespace, "MetricName": metric});
        if is_recent {
            question["RecentlyActive"] = "PT3H".into();
        }
        let what = (
            Api::CloudWatch,
            "GraniteServiceVersion20100801.ListMetrics",
            "ListMetrics",
        );
        self.pages(what, question, ("Metrics", "NextToken")).await
    }

    /// Values of metrics, the newest first.
    pub(super) async fn data(&self, question: Value) -> Result<Vec<Value>, String> {
        let what = (
            Api::CloudWatch,
            "GraniteServiceVersion20100801.GetMetricData",
            "GetMetricData",
        );
        self.pages(what, question, ("MetricDataResults", "NextToken"))
            .await
    }

    /// Values of one metric.
    pub(super) async fn statistics(&self, question: Value) -> Result<Vec<Value>, String> {
        let what = (
            Api::CloudWatch,
            "GraniteServiceVersion20100801.GetMetricStatistics",
            "GetMetricStatistics",
        );
        self.pages(what, question, ("Datapoints", "NextToken"))
            .await
    }

    /// Resources of these types, with their tags.
    pub(super) async fn resources(&self, question: Value) -> Result<Vec<Value>, String> {
        let what = (
            Api::Tagging,
            "ResourceGroupsTaggingAPI_20170126.GetResources",
            "GetResources",
        );
        self.pages(
            what,
            question,
            ("ResourceTagMappingList", "PaginationToken"),
        )
        .await
    }

    /// The account that is asked.
    pub(super) async fn account(&self) -> Result<String, String> {
        let form = "Action=GetCallerIdentity&Version=2011-06-15";
        let answer = self.ask(Api::Sts, None, Bytes::from_static(form.as_bytes()));
        let answer = answer
            .await
            .map_err(|why| format!("GetCallerIdentity: {why}"))?;
        let answer = String::from_utf8_lossy(&answer);
        let account = answer
            .split_once("<Account>")
            .and_then(|(_, rest)| rest.split_once("</Account>"));
        account
            .map(|(account, _)| account.trim().to_owned())
            .ok_or_else(|| "GetCallerIdentity: there is no account in the answer".to_owned())
    }
}
