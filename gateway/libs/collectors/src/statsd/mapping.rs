//! Maps StatsD names to metrics according to a mapping file.

use std::time::Duration;

use decoders::statsd::exporter::EventKind;
use regex::{Captures, Regex, RegexBuilder};
use syntax::pattern::{expand, translate};

use super::{
    file::{
        MappingAction, MappingDefaults, MappingEntry, MappingFile, MatchType, MetricType,
        ObserverType, SummaryOptions,
    },
    quantiles::Target,
};

/// Size limit for a compiled pattern. Nested repetitions could otherwise use unbounded memory.
const COMPILED_BYTES: usize = 16 << 20;

/// Default histogram buckets.
const BUCKETS: [f64; 11] = [
    0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0,
];

/// Default summary quantiles and their allowed errors.
const QUANTILES: [Target; 3] = [(0.5, 0.05), (0.9, 0.01), (0.99, 0.001)];

/// Default `max_age` of a summary.
const AGE: Duration = Duration::from_secs(600);

/// Default `age_buckets` of a summary.
const AGE_STEPS: usize = 5;

/// A mapping is invalid. The message follows the mapping's pattern.
#[derive(Debug, thiserror::Error)]
pub enum RuleError {
    #[error("has no metric name")]
    NoName,
    #[error("has the invalid metric name {0:?}")]
    MetricName(String),
    #[error("has the invalid label name {0:?}")]
    LabelName(String),
    #[error("is a histogram but has summary_options")]
    HistogramWithSummaryOptions,
    #[error("is a summary but has histogram_options")]
    SummaryWithHistogramOptions,
    #[error("sets buckets twice: keep only those in histogram_options")]
    BucketsTwice,
    #[error("sets quantiles twice: keep only those in summary_options")]
    QuantilesTwice,
    #[error(
        "is not a valid glob: * must be a whole segment, and other special characters need \
         match_type: regex"
    )]
    Glob,
    #[error("is not a regular expression: {0}")]
    Pattern(#[source] syntax::pattern::PatternError),
    #[error("is not a regular expression: {}", .0.to_string().lines().last().unwrap_or_default())]
    Regex(#[source] regex::Error),
}

/// A mapping configuration is invalid.
#[derive(Debug, thiserror::Error)]
pub enum MappingError {
    #[error(transparent)]
    Yaml(#[from] Box<serde_saphyr::Error>),
    #[error("the mapping for {pattern:?} {source}")]
    Rule { pattern: String, source: RuleError },
}

/// How observations are aggregated.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum ObserverAggregation {
    Histogram(Vec<f64>),
    Summary {
        quantiles: Vec<Target>,
        age: Duration,
        steps: usize,
    },
}

/// The metric that an event maps to.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct MappedMetric {
    pub(super) name: String,
    pub(super) labels: Vec<(String, String)>,
    /// Whether the event's own labels take precedence over these.
    pub(super) honors_labels: bool,
    pub(super) help: String,
    pub(super) ttl: Duration,
    pub(super) scale: f64,
    pub(super) shape: ObserverAggregation,
}

/// The result of looking up a name in the mappings.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum MappingOutcome {
    Mapped(MappedMetric),
    Dropped,
    Unmapped,
}

#[derive(Debug)]
struct MappingRule {
    pattern: Regex,
    kind: Option<MetricType>,
    is_dropped: bool,
    /// The name and label values may refer to the pattern's capture groups.
    template: MappedMetric,
}

/// All mappings, in matching order.
#[derive(Debug)]
pub struct MetricMapper {
    rules: Vec<MappingRule>,
    ttl: Duration,
    shape: ObserverAggregation,
}

impl Default for MetricMapper {
    fn default() -> Self {
        Self {
            rules: Vec::new(),
            ttl: Duration::ZERO,
            shape: MappingDefaults::default().shape(None, None, None),
        }
    }
}

impl MetricMapper {
    /// Parses a `statsd_exporter` mapping file.
    ///
    /// # Errors
    /// If the YAML or a mapping is invalid.
    pub fn parse(text: &str) -> Result<Self, MappingError> {
        if text.trim().is_empty() {
            return Ok(Self::default());
        }
        let mut file: MappingFile = serde_saphyr::from_str(text).map_err(Box::new)?;
        file.defaults.adopt_old_names();
        let mut rules = Vec::new();
        for entry in &file.mappings {
            let rule = entry.rule(&file.defaults);
            let rule = rule.map_err(|source| MappingError::Rule {
                pattern: entry.r#match.clone(),
                source,
            })?;
            let is_regex = entry.is_regex(&file.defaults);
            // Globs are tried before regular expressions. With glob ordering disabled, the glob
            // whose leading segments are more specific wins.
            let vague: Vec<bool> = if file.defaults.glob_disable_ordering && !is_regex {
                entry.r#match.split('.').map(|part| part == "*").collect()
            } else {
                Vec::new()
            };
            rules.push(((is_regex, vague), rule));
        }
        rules.sort_by(|(a, _), (b, _)| a.cmp(b));
        Ok(Self {
            rules: rules.into_iter().map(|(_, rule)| rule).collect(),
            ttl: file.defaults.ttl,
            shape: file.defaults.shape(None, None, None),
        })
    }

    pub(super) fn len(&self) -> usize {
        self.rules.len()
    }

    /// Finds the first mapping for events of this name and kind.
    pub(super) fn find(&self, name: &str, kind: EventKind) -> MappingOutcome {
        let kind = match kind {
            EventKind::Counter => MetricType::Counter,
            EventKind::Gauge | EventKind::Change => MetricType::Gauge,
            EventKind::Observer => MetricType::Observer,
        };
        let rules = self.rules.iter();
        let mut matching = rules.filter(|rule| rule.kind.is_none_or(|wanted| wanted == kind));
        let found = matching.find_map(|rule| Some((rule, rule.pattern.captures(name)?)));
        match found {
            None => MappingOutcome::Unmapped,
            Some((rule, _)) if rule.is_dropped => MappingOutcome::Dropped,
            Some((rule, captures)) => {
                MappingOutcome::Mapped(rule.template.filled(&rule.pattern, &captures))
            }
        }
    }

    /// Returns the default metric for an event that matches no mapping.
    pub(super) fn unmapped(&self, name: &str) -> MappedMetric {
        MappedMetric {
            name: name.to_owned(),
            labels: Vec::new(),
            honors_labels: false,
            help: String::new(),
            ttl: self.ttl,
            scale: 1.0,
            shape: self.shape.clone(),
        }
    }
}

impl MappedMetric {
    fn filled(&self, pattern: &Regex, captures: &Captures) -> Self {
        let fill = |template: &str| {
            let mut text = String::new();
            expand(pattern, captures, template, &mut text);
            text
        };
        let labels = self
            .labels
            .iter()
            .map(|(name, value)| (name.clone(), fill(value)));
        Self {
            name: fill(&self.name),
            labels: labels.collect(),
            ..self.clone()
        }
    }
}

impl MappingDefaults {
    fn adopt_old_names(&mut self) {
        self.observer_type = self.observer_type.or(self.timer_type);
        if self.summary_options.quantiles.is_empty() {
            self.summary_options.quantiles = std::mem::take(&mut self.quantiles);
        }
        if self.histogram_options.buckets.is_empty() {
            self.histogram_options.buckets = std::mem::take(&mut self.buckets);
        }
    }

    /// Resolves the aggregation from a mapping's options, falling back to the defaults.
    fn shape(
        &self,
        observer: Option<ObserverType>,
        buckets: Option<&[f64]>,
        summary: Option<&SummaryOptions>,
    ) -> ObserverAggregation {
        if observer.or(self.observer_type) == Some(ObserverType::Histogram) {
            let given: [&[f64]; 3] = [
                buckets.unwrap_or_default(),
                &self.histogram_options.buckets,
                &BUCKETS,
            ];
            let buckets = given.into_iter().find(|buckets| !buckets.is_empty());
            let mut buckets = buckets.unwrap_or_default().to_vec();
            buckets.retain(|bound| bound.is_finite());
            buckets.sort_by(f64::total_cmp);
            buckets.dedup();
            return ObserverAggregation::Histogram(buckets);
        }

        let own = summary.cloned().unwrap_or_default();
        let defaults = &self.summary_options;
        let quantiles = [&own.quantiles, &defaults.quantiles];
        let quantiles = quantiles
            .into_iter()
            .find(|quantiles| !quantiles.is_empty());
        let first = |a: Duration, b: Duration, otherwise: Duration| {
            let given = [a, b].into_iter().find(|duration| !duration.is_zero());
            given.unwrap_or(otherwise)
        };
        let steps = [own.age_buckets, defaults.age_buckets];
        let steps = steps.into_iter().find(|steps| *steps > 0);

        ObserverAggregation::Summary {
            quantiles: quantiles.map_or(QUANTILES.to_vec(), |quantiles| {
                let quantiles = quantiles.iter();
                quantiles
                    .map(|objective| (objective.quantile, objective.error))
                    .collect()
            }),
            age: first(own.max_age, defaults.max_age, AGE),
            steps: steps.unwrap_or(AGE_STEPS),
        }
    }
}

impl MappingEntry {
    fn is_regex(&self, defaults: &MappingDefaults) -> bool {
        self.match_type.unwrap_or(defaults.match_type) == MatchType::Regex
    }

    fn rule(&self, defaults: &MappingDefaults) -> Result<MappingRule, RuleError> {
        let is_dropped = self.action == MappingAction::Drop;
        if self.name.is_empty() && !is_dropped {
            return Err(RuleError::NoName);
        }
        if !is_name(&self.name, true) && !is_dropped {
            return Err(RuleError::MetricName(self.name.clone()));
        }
        if let Some(label) = self.labels.keys().find(|label| !is_name(label, false)) {
            return Err(RuleError::LabelName(label.to_owned()));
        }

        let observer = self
            .observer_type
            .or(self.timer_type)
            .or(defaults.observer_type);
        let histogram = &self.histogram_options;
        let summary = &self.summary_options;
        match observer {
            Some(ObserverType::Histogram) if summary.is_some() => {
                return Err(RuleError::HistogramWithSummaryOptions);
            }
            Some(ObserverType::Summary) if histogram.is_some() => {
                return Err(RuleError::SummaryWithHistogramOptions);
            }
            _ => {}
        }

        let buckets = match histogram {
            Some(options) if !options.buckets.is_empty() && !self.buckets.is_empty() => {
                return Err(RuleError::BucketsTwice);
            }
            Some(options) if !options.buckets.is_empty() => &options.buckets,
            _ => &self.buckets,
        };
        let mut summary = summary.clone().unwrap_or_default();
        match (summary.quantiles.is_empty(), self.quantiles.is_empty()) {
            (false, false) => {
                return Err(RuleError::QuantilesTwice);
            }
            (true, _) => summary.quantiles.clone_from(&self.quantiles),
            _ => {}
        }

        Ok(MappingRule {
            pattern: if self.is_regex(defaults) {
                compile_go_regex(&self.r#match)?
            } else {
                compile_glob(&self.r#match)?
            },
            kind: self.match_metric_type,
            is_dropped,
            template: MappedMetric {
                name: self.name.clone(),
                labels: self.labels.clone().into_iter().collect(),
                honors_labels: self.honor_labels,
                help: self.help.clone(),
                ttl: if self.ttl.is_zero() {
                    defaults.ttl
                } else {
                    self.ttl
                },
                scale: self.scale.unwrap_or(1.0),
                shape: defaults.shape(observer, Some(buckets), Some(&summary)),
            },
        })
    }
}

/// Whether `text` is a valid metric or label name. `with_references` allows capture group
/// references.
fn is_name(text: &str, with_references: bool) -> bool {
    let is_letter = |character: char| character.is_ascii_alphanumeric() || character == '_';
    let is_reference = |character: char| with_references && ['$', '{', '}'].contains(&character);
    let starts_well = !text.starts_with(|first: char| first.is_ascii_digit());
    !text.is_empty() && starts_well && text.chars().all(|c| is_letter(c) || is_reference(c))
}

/// Compiles a glob of dot-separated segments, each of which may be `*`.
fn compile_glob(source: &str) -> Result<Regex, RuleError> {
    let is_letter =
        |character: char| character.is_ascii_alphanumeric() || ['_', '-'].contains(&character);
    let parts = source.split('.').map(|part| match part {
        "*" => Some("([^.]*)"),
        part => (!part.is_empty() && part.chars().all(is_letter)).then_some(part),
    });
    let parts: Option<Vec<&str>> = parts.collect();
    let parts = parts.ok_or(RuleError::Glob)?;
    compile_regex(&format!("^{}$", parts.join(r"\.")))
}

/// Compiles a regular expression in Go's syntax.
fn compile_go_regex(source: &str) -> Result<Regex, RuleError> {
    let translated = translate(source);
    compile_regex(&translated.map_err(RuleError::Pattern)?)
}

fn compile_regex(source: &str) -> Result<Regex, RuleError> {
    let compiled = RegexBuilder::new(source).size_limit(COMPILED_BYTES).build();
    compiled.map_err(RuleError::Regex)
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = r#"
defaults:
  timer_type: histogram
  buckets: [1, 0.5]
  ttl: 1h30m
mappings:
- match: "test.dispatcher.*.*.*"
  name: "dispatcher_events_total"
  labels:
    processor: "$1"
    action: "${2}_x"
    code: 200
- match: "test.dispatcher.FooProcessor.*.*"
  name: "never"
- match: "*.signup.*.*"
  name: "signup_${1}"
  help: Signups
  honor_labels: true
  scale: 0.001
  timer_type: summary
  quantiles:
  - quantile: 0.9
    error: 0.02
  ttl: 5s
- match: "client.*"
  match_metric_type: gauge
  name: "gauge"
- match: "secret.*"
  name: "dropped"
  action: drop
- match: '(.*)\.(\w+)_time$'
  match_type: regex
  name: "${2}_seconds"
  labels:
    job: "$1"
"#;

    fn expect_mapped(mappings: &MetricMapper, name: &str, kind: EventKind) -> MappedMetric {
        match mappings.find(name, kind) {
            MappingOutcome::Mapped(mapped) => mapped,
            other => panic!("{name}: {other:?}"),
        }
    }

    #[test]
    fn maps_names_to_metrics() {
        let mappings = MetricMapper::parse(FILE).unwrap();
        assert_eq!(mappings.len(), 6);
        let first = expect_mapped(
            &mappings,
            "test.dispatcher.FooProcessor.send.ok",
            EventKind::Observer,
        );
        assert_eq!(first.name, "dispatcher_events_total");
        let labels = [
            ("action", "send_x"),
            ("code", "200"),
            ("processor", "FooProcessor"),
        ];
        let labels = labels.map(|(name, value)| (name.to_owned(), value.to_owned()));
        assert_eq!(first.labels, labels);
        assert_eq!(first.shape, ObserverAggregation::Histogram(vec![0.5, 1.0]));
        assert_eq!(first.ttl, Duration::from_secs(5400));

        let second = expect_mapped(&mappings, "web.signup.a.b", EventKind::Counter);
        assert_eq!(
            (&*second.name, &*second.help, second.scale),
            ("signup_web", "Signups", 0.001)
        );
        assert!(second.honors_labels && second.ttl == Duration::from_secs(5));
        let ObserverAggregation::Summary {
            quantiles,
            age,
            steps,
        } = second.shape
        else {
            panic!("{:?}", second.shape);
        };
        assert_eq!((quantiles, age, steps), (vec![(0.9, 0.02)], AGE, AGE_STEPS));

        let third = expect_mapped(&mappings, "web.a.load_time", EventKind::Observer);
        assert_eq!(third.name, "load_seconds");
        assert_eq!(third.labels, [("job".to_owned(), "web.a".to_owned())]);
        assert_eq!(
            expect_mapped(&mappings, "client.x", EventKind::Change).name,
            "gauge"
        );
        assert_eq!(
            mappings.find("client.x", EventKind::Counter),
            MappingOutcome::Unmapped
        );
        assert_eq!(
            mappings.find("secret.x", EventKind::Counter),
            MappingOutcome::Dropped
        );
        assert_eq!(
            mappings.find("secret.x.y", EventKind::Counter),
            MappingOutcome::Unmapped
        );
    }

    #[test]
    fn most_specific_glob_wins_without_ordering() {
        let file = "defaults: {glob_disable_ordering: true}\nmappings:\n\
                    - {match: 'a.*.*', name: vague}\n- {match: 'a.*.c', name: late}\n\
                    - {match: 'a.b.*', name: early}";
        let mappings = MetricMapper::parse(file).unwrap();
        for (name, metric) in [("a.b.c", "early"), ("a.x.c", "late"), ("a.x.x", "vague")] {
            assert_eq!(
                expect_mapped(&mappings, name, EventKind::Counter).name,
                metric
            );
        }
    }

    #[test]
    fn rejects_invalid_mappings() {
        for (mapping, reason) in [
            ("{match: 'a.*'}", "\"a.*\" has no metric name"),
            ("{match: 'a.*', name: 'a-b'}", "invalid metric name \"a-b\""),
            ("{match: 'a*', name: a}", "must be a whole segment"),
            (
                "{match: 'a(', match_type: regex, name: a}",
                "not a regular expression",
            ),
            (
                "{match: a, name: a, labels: {a-b: c}}",
                "invalid label name \"a-b\"",
            ),
            ("{match: a, name: a, observer_type: sum}", "unknown variant"),
            ("{match: a, name: a, ttl: soon}", "soon"),
            (
                "{match: a, name: a, observer_type: histogram, summary_options: {max_age: 1m}}",
                "is a histogram but",
            ),
        ] {
            let error = MetricMapper::parse(&format!("mappings:\n- {mapping}"))
                .unwrap_err()
                .to_string();
            assert!(error.contains(reason), "{mapping}: {error}");
        }
    }
}
