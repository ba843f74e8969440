//! Builds scrape jobs from resources.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use discovery::kubernetes::DiscoveryRole;
use engine::{
    discovery::Target,
    graph::{ComponentError, ErrorContext},
    relabel::RelabelRules,
};
use kubernetes::{RelabelConfig, references::ReferenceResolver};
use prometheus_pipeline::scrape::{self, ScrapeProtocol};
use serde::Deserialize;
use support::duration;
use syntax::{FromValue, Value};

use super::{
    arguments::Arguments,
    classes::{self, ScrapeClass},
    http::HttpClientFields,
    lists::DiscoveryConfig,
    monitor::MonitorKind,
    rules::RuleList,
    selection::LabelSelection,
};

/// A set of targets with common discovery and scrape settings.
#[derive(Clone, Debug, PartialEq)]
pub struct ScrapeJob {
    pub(super) name: Arc<str>,
    /// Scrape settings. Their `targets` list is empty.
    pub(super) scrape: scrape::Arguments,
    pub(super) source: JobTargets,
    /// Relabel rules for discovered targets.
    pub(super) rules: RelabelRules,
    /// Relabel rules for scraped series.
    pub(super) series_rules: RelabelRules,
}

impl ScrapeJob {
    /// Whether both jobs have the same scrape settings and series rules.
    pub(super) fn asks_as(&self, other: &Self) -> bool {
        self.scrape == other.scrape && self.series_rules == other.series_rules
    }
}

/// Where a job's targets come from.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum JobTargets {
    Objects(ObjectSelector),
    /// Targets listed in the resource.
    Static(Vec<Target>),
    /// Targets from a service discovery mechanism.
    List(Box<DiscoveryConfig>),
}

/// Selects Kubernetes objects as targets.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct ObjectSelector {
    pub(super) role: DiscoveryRole,
    /// Namespaces to search. Empty means all.
    pub(super) namespaces: Vec<String>,
    /// Prefilter on object labels. The relabel rules make the final decision.
    pub(super) selection: LabelSelection,
    /// Whether to attach node metadata.
    pub(super) has_nodes: bool,
}

/// Namespaces to search for objects. Defaults to the resource's own.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct NamespaceSelector {
    any: bool,
    match_names: Vec<String>,
}

impl NamespaceSelector {
    pub(super) fn namespaces(&self, own: &str) -> Vec<String> {
        match (self.any, self.match_names.is_empty()) {
            (true, _) => Vec::new(),
            (false, true) => vec![own.to_owned()],
            (false, false) => self.match_names.clone(),
        }
    }
}

/// The `attachMetadata` field.
#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct AttachMetadata {
    pub(super) node: bool,
}

/// Scrape limits and protocols, common to all resource kinds.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct ScrapeLimits {
    body_size_limit: Option<String>,
    label_limit: Option<u64>,
    label_name_length_limit: Option<u64>,
    label_value_length_limit: Option<u64>,
    sample_limit: Option<u64>,
    scrape_protocols: Option<Vec<String>>,
    target_limit: Option<u64>,
}

/// Scrape settings of an endpoint.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct EndpointSettings {
    #[serde(alias = "scrapeInterval")]
    interval: Option<String>,
    scrape_timeout: Option<String>,
    #[serde(alias = "metricsPath")]
    path: Option<String>,
    params: BTreeMap<String, Vec<String>>,
    scheme: Option<String>,
    honor_labels: Option<bool>,
    honor_timestamps: Option<bool>,
    enable_compression: Option<bool>,
    #[serde(flatten)]
    http: HttpClientFields,
}

impl EndpointSettings {
    /// Whether a metrics path is set.
    pub(super) fn has_path(&self) -> bool {
        self.path.as_ref().is_some_and(|path| !path.is_empty())
    }
}

/// Builds a target for each address, all with the same labels.
pub(super) fn static_targets(
    addresses: &[String],
    labels: &BTreeMap<String, String>,
) -> Vec<Target> {
    let labels = labels.iter();
    let labels: Vec<_> = labels.map(|(name, value)| (&**name, &**value)).collect();
    let target = |address: &String| {
        let address = [("__address__", &**address)];
        Target::new(labels.iter().copied().chain(address))
    };
    addresses.iter().map(target).collect()
}

/// Context for building the jobs of one resource.
pub struct JobBuilder<'a> {
    pub(super) arguments: &'a Arguments,
    pub(super) namespace: &'a str,
    pub(super) name: &'a str,
    pub(super) reader: ReferenceResolver<'a>,
    /// Whether the resource may refer to local files.
    pub(super) files: bool,
    class: Option<&'a ScrapeClass>,
}

impl<'a> JobBuilder<'a> {
    /// Creates the context for the resource with this namespace and name.
    pub(super) fn new<M: MonitorKind>(
        arguments: &'a M::Arguments,
        (namespace, name): (&'a str, &'a str),
        reader: ReferenceResolver<'a>,
    ) -> Self {
        Self {
            arguments: M::common(arguments),
            namespace,
            name,
            reader,
            files: M::may_name_files(arguments),
            class: None,
        }
    }

    /// Returns the resource's valid jobs, and an error message for each invalid one.
    pub(super) fn jobs<M: MonitorKind>(
        &mut self,
        arguments: &M::Arguments,
        spec: &serde_json::Value,
    ) -> (Vec<ScrapeJob>, Vec<String>) {
        match classes::find_class(&self.arguments.classes, spec) {
            Ok(class) => self.class = class,
            Err(error) => return (Vec::new(), vec![error.to_string()]),
        }
        M::jobs(arguments, spec, self)
    }

    /// Appends the target rules of the scrape class, then those of the resource.
    pub(super) fn relabel(
        &self,
        rules: &mut RuleList,
        field: &str,
        own: &[RelabelConfig],
    ) -> Result<(), ComponentError> {
        rules.add_blocks(self.class.map_or(&[][..], |class| &class.rules))?;
        rules.extend(field, own)
    }

    /// Returns the series rules of the resource, followed by those of its scrape class.
    pub(super) fn series_rules(
        &self,
        own: &[RelabelConfig],
    ) -> Result<RelabelRules, ComponentError> {
        let mut rules = RuleList::default();
        rules.extend("metricRelabelings", own)?;
        rules.add_blocks(self.class.map_or(&[][..], |class| &class.series_rules))?;
        Ok(rules.done())
    }

    /// Whether to attach node metadata to targets.
    pub(super) fn has_nodes(&self, own: Option<AttachMetadata>) -> bool {
        match own {
            Some(own) => own.node,
            None => self.class.is_some_and(ScrapeClass::has_nodes),
        }
    }

    /// The rules that every job starts with.
    pub(super) fn rules(&self) -> Result<RuleList, ComponentError> {
        RuleList::begin(&self.arguments.rules)
    }

    /// Formats a job name as the Prometheus Operator does.
    pub(super) fn job_name(&self, kind: &str, number: &str) -> Arc<str> {
        let Self {
            namespace, name, ..
        } = self;
        let slash = if number.is_empty() { "" } else { "/" };
        format!("{kind}/{namespace}/{name}{slash}{number}").into()
    }

    /// Builds the scrape arguments for an endpoint.
    ///
    /// # Errors
    /// Fails if a setting is invalid.
    pub(super) fn scrape(
        &self,
        exchange: &EndpointSettings,
        limits: &ScrapeLimits,
    ) -> Result<scrape::Arguments, ComponentError> {
        let mut scrape = self.arguments.scrape();
        let given = |text: &Option<String>| text.clone().filter(|text| !text.is_empty());
        if let Some(text) = given(&exchange.interval) {
            scrape.scrape_interval = parse_duration_field("interval", &text)?;
        }
        scrape.scrape_timeout = match given(&exchange.scrape_timeout) {
            Some(text) => parse_duration_field("scrapeTimeout", &text)?,
            None => scrape.scrape_timeout.min(scrape.scrape_interval),
        };
        if scrape.scrape_timeout > scrape.scrape_interval {
            return Err("the scrape timeout is greater than the scrape interval".into());
        }

        if let Some(path) = given(&exchange.path) {
            scrape.metrics_path = path;
        }
        if let Some(scheme) = given(&exchange.scheme) {
            // Some resources use uppercase.
            scrape.scheme = scheme.to_lowercase();
        }
        scrape.params = exchange.params.clone();
        scrape.honor_labels = exchange.honor_labels.unwrap_or(false);
        scrape.honor_timestamps = exchange.honor_timestamps.unwrap_or(true);
        scrape.enable_compression = exchange.enable_compression.unwrap_or(true);

        scrape.client = exchange.http.client(&self.reader, self.files)?;
        if let Some(class) = self.class {
            class.complete(&mut scrape.client, &exchange.http);
        }
        limits.put(&mut scrape)?;
        scrape.check()?;
        Ok(scrape)
    }
}

impl ScrapeLimits {
    fn put(&self, scrape: &mut scrape::Arguments) -> Result<(), ComponentError> {
        if let Some(limit) = self.sample_limit.filter(|limit| *limit > 0) {
            scrape.sample_limit = limit;
        }
        scrape.target_limit = self.target_limit.unwrap_or(0);
        scrape.label_limit = self.label_limit.unwrap_or(0);
        scrape.label_name_length_limit = self.label_name_length_limit.unwrap_or(0);
        scrape.label_value_length_limit = self.label_value_length_limit.unwrap_or(0);
        if let Some(text) = &self.body_size_limit {
            let size = text.parse().map_err(|why| format!("bodySizeLimit {why}"));
            scrape.body_size_limit = size?;
        }
        if let Some(names) = &self.scrape_protocols {
            let protocols = names.iter().map(|name| {
                let protocol = ScrapeProtocol::from_value(&Value::from(name.as_str()));
                protocol.map_err(|why| format!("scrapeProtocols has {name:?}, which {why}"))
            });
            scrape.scrape_protocols = protocols.collect::<Result<_, _>>()?;
            // Native histograms need protobuf, and the resource's list takes precedence.
            scrape.scrape_native_histograms &=
                scrape.scrape_protocols.contains(&ScrapeProtocol::Proto);
        }
        Ok(())
    }
}

/// Parses a duration field.
pub(super) fn parse_duration_field(field: &str, text: &str) -> Result<Duration, ComponentError> {
    duration::parse(text).context(field)
}
