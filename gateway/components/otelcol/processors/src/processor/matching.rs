//! The `include` and `exclude` blocks, which select the items that a processor modifies.

use engine::relabel::{PatternError, search};
use otelcol_shared::severity::Severity;
use protos::{
    AttributeValue, Attributes, LogRecord, Metric, Resource, Scope, Signal, Span, edit::Encoded,
};
use regex::Regex;
use support::ArgumentError;
use syntax::{Value, ValueError};

/// Properties that an item must have. All configured properties must match. A list matches if any
/// entry does; repeated blocks must all match.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(super) struct MatchBlock {
    /// How strings are matched: `strict` for equality, or `regexp` for unanchored regular
    /// expressions.
    #[attr]
    match_type: MatchType,
    /// Log bodies to match.
    #[attr(default)]
    log_bodies: Vec<String>,
    /// Log severity texts to match.
    #[attr(default)]
    log_severity_texts: Vec<String>,
    /// Metric names to match.
    #[attr(default)]
    metric_names: Vec<String>,
    /// Values of the resource's `service.name` to match. Applies to spans.
    #[attr(default)]
    services: Vec<String>,
    /// Span kinds to match: `SPAN_KIND_INTERNAL`, `SPAN_KIND_SERVER`, `SPAN_KIND_CLIENT`,
    /// `SPAN_KIND_PRODUCER` or `SPAN_KIND_CONSUMER`.
    #[attr(default)]
    span_kinds: Vec<String>,
    /// Span names to match.
    #[attr(default)]
    span_names: Vec<String>,
    /// An attribute that a log record or span must have.
    #[block(name = "attribute")]
    attributes: Vec<AttributeBlock>,
    /// An instrumentation scope to match, for log records and spans.
    #[block(name = "library")]
    libraries: Vec<LibraryBlock>,
    /// Matches log records by severity number.
    #[block]
    log_severity: Option<SeverityBlock>,
    /// Configures the Collector's regular expression cache.
    #[block]
    regexp: Option<RegexpBlock>,
    /// An attribute that the resource must have. As in Alloy, it is ignored for metrics.
    #[block(name = "resource")]
    resources: Vec<AttributeBlock>,
}

/// How strings are matched.
#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MatchType {
    /// By equality.
    #[keyword("strict")]
    Strict,
    /// By unanchored regular expression.
    #[keyword("regexp")]
    Regexp,
}

/// A required attribute.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub(super) struct AttributeBlock {
    /// Attribute key.
    #[attr]
    key: String,
    /// Value to match: a string, number or boolean, or a regular expression with
    /// `match_type = "regexp"`. If unset, any value matches.
    #[attr]
    value: Option<Value>,
}

impl AttributeBlock {
    fn check(&self) -> Result<(), ArgumentError> {
        if self.key.is_empty() {
            return Err(ArgumentError::new("key", "must not be empty"));
        }
        match &self.value {
            Some(value) if encode(value).is_none() => {
                let reason = "must be a string, a number or a boolean";
                Err(ArgumentError::new("value", reason))
            }
            _ => Ok(()),
        }
    }
}

/// An instrumentation scope to match.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(super) struct LibraryBlock {
    /// Scope name.
    #[attr]
    name: String,
    /// Scope version. If unset, any version matches. If empty, only scopes without a version match.
    #[attr]
    version: Option<String>,
}

/// A minimum severity.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(super) struct SeverityBlock {
    /// Whether log records without a severity match.
    #[attr]
    match_undefined: bool,
    /// The lowest severity that matches.
    #[attr]
    min: Severity,
}

/// The Collector's cache of match results. Corten has no such cache: matching takes linear time,
/// like a cache lookup, and gives the same results.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(super) struct RegexpBlock {
    /// Whether to cache match results.
    #[attr(default = false, unused = "results are not cached")]
    cache_enabled: bool,
    /// Size of the cache.
    #[attr(default = 0, unused = "results are not cached")]
    cache_max_num_entries: u64,
}

/// Span kind names, indexed by number.
const SPAN_KINDS: [&str; 6] = [
    "SPAN_KIND_UNSPECIFIED",
    "SPAN_KIND_INTERNAL",
    "SPAN_KIND_SERVER",
    "SPAN_KIND_CLIENT",
    "SPAN_KIND_PRODUCER",
    "SPAN_KIND_CONSUMER",
];

/// Converts a configuration value to an attribute value. Returns `None` for unsupported types.
pub(super) fn encode(value: &Value) -> Option<Encoded<'static>> {
    Some(match value {
        Value::Bool(value) => (*value).into(),
        Value::Number(syntax::Number::Float(number)) => (*number).into(),
        Value::Number(number) => number.to_i64().into(),
        Value::String(text) => (&**text).into(),
        Value::Secret(secret) => secret.expose().into(),
        Value::OptionalSecret(secret) => secret.expose().into(),
        _ => return None,
    })
}

/// The service name of a resource that has none.
const NO_SERVICE: &str = "<nil-service-name>";

/// Selects the items of one signal.
#[derive(Debug)]
pub(super) struct ItemSelection {
    include: Option<CompiledMatcher>,
    exclude: Option<CompiledMatcher>,
}

/// The match state after checking an item's resource or scope.
#[derive(Clone, Copy)]
pub(super) struct MatchState {
    /// Whether `include` can still match.
    include: bool,
    /// Whether `exclude` can still match.
    exclude: bool,
}

impl ItemSelection {
    /// Compiles the selection for one signal.
    ///
    /// # Errors
    /// Fails if a block is invalid or does not apply to the signal.
    pub(super) fn new(
        signal: Signal,
        include: Option<&MatchBlock>,
        exclude: Option<&MatchBlock>,
    ) -> Result<Self, ArgumentError> {
        let compile = |name, block: Option<&MatchBlock>| match block {
            None => Ok(None),
            Some(block) => CompiledMatcher::new(signal, block).map_err(|error| {
                ArgumentError::new(name, format!("cannot be applied to {signal}: {error}"))
            }),
        };
        Ok(Self {
            include: compile("include", include)?,
            exclude: compile("exclude", exclude)?,
        })
    }

    /// Checks a resource. Returns `None` if none of its items can be selected.
    pub(super) fn resource(&self, resource: Resource<'_>) -> Option<MatchState> {
        let all = MatchState {
            include: true,
            exclude: true,
        };
        self.narrow(all, |matcher| matcher.has_resource(resource))
    }

    /// Checks a scope. Returns `None` if none of its items can be selected.
    pub(super) fn scope(&self, open: MatchState, scope: Scope<'_>) -> Option<MatchState> {
        self.narrow(open, |matcher| matcher.has_scope(scope))
    }

    /// Whether a log record, span or metric is selected.
    pub(super) fn entry(&self, open: MatchState, entry: &[u8]) -> bool {
        self.narrow(open, |matcher| matcher.item.matches(entry))
            .is_some_and(|open| !open.exclude)
    }

    fn narrow(
        &self,
        open: MatchState,
        matches: impl Fn(&CompiledMatcher) -> bool,
    ) -> Option<MatchState> {
        let include = open.include && self.include.as_ref().is_none_or(&matches);
        include.then(|| MatchState {
            include,
            exclude: open.exclude && self.exclude.as_ref().is_some_and(&matches),
        })
    }
}

/// A match block, compiled for a signal.
#[derive(Debug)]
struct CompiledMatcher {
    services: Option<StringMatcher>,
    resources: Vec<AttributeMatcher>,
    libraries: Vec<(StringMatcher, Option<StringMatcher>)>,
    item: ItemConditions,
}

/// The conditions on the log record, span or metric itself.
#[derive(Debug)]
enum ItemConditions {
    Log {
        bodies: Option<StringMatcher>,
        severity_texts: Option<StringMatcher>,
        severity: Option<SeverityBlock>,
        attributes: Vec<AttributeMatcher>,
    },
    Span {
        names: Option<StringMatcher>,
        kinds: Option<StringMatcher>,
        attributes: Vec<AttributeMatcher>,
    },
    Metric(StringMatcher),
}

impl CompiledMatcher {
    /// Returns `None` if the block has no conditions for the signal.
    fn new(signal: Signal, block: &MatchBlock) -> Result<Option<Self>, String> {
        block.check_arguments(signal)?;
        let by = block.match_type;
        let texts = |list: &[String]| match list {
            [] => Ok(None),
            list => StringMatcher::new(by, list)
                .map(Some)
                .map_err(|error| error.to_string()),
        };
        let wanted = |blocks: &[AttributeBlock]| -> Result<Vec<AttributeMatcher>, String> {
            blocks
                .iter()
                .map(|block| AttributeMatcher::new(by, block))
                .collect()
        };

        if signal == Signal::Metrics {
            let names = texts(&block.metric_names)?;
            return Ok(names.map(|names| Self {
                services: None,
                resources: Vec::new(),
                libraries: Vec::new(),
                item: ItemConditions::Metric(names),
            }));
        }

        let library = |block: &LibraryBlock| -> Result<_, PatternError> {
            let version = block.version.as_ref().map(std::slice::from_ref);
            let version = version
                .map(|version| StringMatcher::new(by, version))
                .transpose()?;
            Ok((
                StringMatcher::new(by, std::slice::from_ref(&block.name))?,
                version,
            ))
        };
        let attributes = wanted(&block.attributes)?;
        let item = match signal {
            Signal::Logs => ItemConditions::Log {
                bodies: texts(&block.log_bodies)?,
                severity_texts: texts(&block.log_severity_texts)?,
                severity: block.log_severity.clone(),
                attributes,
            },
            _ => ItemConditions::Span {
                names: texts(&block.span_names)?,
                kinds: texts(&block.span_kinds)?,
                attributes,
            },
        };

        Ok(Some(Self {
            services: texts(&block.services)?,
            resources: wanted(&block.resources)?,
            libraries: block
                .libraries
                .iter()
                .map(library)
                .collect::<Result<_, _>>()
                .map_err(|error| error.to_string())?,
            item,
        }))
    }

    fn has_resource(&self, resource: Resource<'_>) -> bool {
        let serves = |services: &StringMatcher| match resource.attribute("service.name") {
            Some(name) => services.matches(&name.to_text()),
            None => services.matches(NO_SERVICE),
        };
        self.services.as_ref().is_none_or(serves)
            && self.resources.iter().all(|wanted| {
                let value = resource.attribute(&wanted.key);
                value.is_some_and(|value| wanted.matches(&value))
            })
    }

    fn has_scope(&self, scope: Scope<'_>) -> bool {
        self.libraries.iter().all(|(name, version)| {
            let is_version = |version: &StringMatcher| version.matches(scope.version());
            name.matches(scope.name()) && version.as_ref().is_none_or(is_version)
        })
    }
}

impl ItemConditions {
    fn matches(&self, entry: &[u8]) -> bool {
        let is = |texts: &Option<StringMatcher>, text: &str| {
            texts.as_ref().is_none_or(|texts| texts.matches(text))
        };

        match self {
            Self::Log {
                bodies,
                severity_texts,
                severity,
                attributes,
            } => {
                let record = LogRecord::new(entry);
                let has_body = |bodies: &StringMatcher| bodies.matches(&record.body().to_text());
                bodies.as_ref().is_none_or(has_body)
                    && is(severity_texts, record.severity_text())
                    && severity.as_ref().is_none_or(|range| range.has(&record))
                    && has_all(attributes, &record.attributes())
            }
            Self::Span {
                names,
                kinds,
                attributes,
            } => {
                let span = Span::new(entry);
                let kind = usize::try_from(span.kind()).ok();
                let kind = kind.and_then(|kind| SPAN_KINDS.get(kind));
                is(names, span.name())
                    && is(kinds, kind.copied().unwrap_or_default())
                    && has_all(attributes, &span.attributes())
            }
            Self::Metric(names) => names.matches(Metric::new(entry).name()),
        }
    }
}

fn has_all(wanted: &[AttributeMatcher], attributes: &Attributes<'_>) -> bool {
    wanted.iter().all(|wanted| {
        let value = attributes.clone().get(&wanted.key);
        value.is_some_and(|value| wanted.matches(&value))
    })
}

impl SeverityBlock {
    fn has(&self, record: &LogRecord<'_>) -> bool {
        match record.severity_number() {
            0 => self.match_undefined,
            number => number >= self.min.0,
        }
    }
}

impl MatchBlock {
    /// Checks that the block has at least one property, and only properties of this signal.
    fn check_arguments(&self, signal: Signal) -> Result<(), String> {
        use Signal::{Logs, Metrics, Traces};
        let arguments: [(&str, bool, &[Signal]); 10] = [
            ("attribute", !self.attributes.is_empty(), &[Logs, Traces]),
            ("library", !self.libraries.is_empty(), &[Logs, Traces]),
            ("log_bodies", !self.log_bodies.is_empty(), &[Logs]),
            ("log_severity", self.log_severity.is_some(), &[Logs]),
            (
                "log_severity_texts",
                !self.log_severity_texts.is_empty(),
                &[Logs],
            ),
            ("metric_names", !self.metric_names.is_empty(), &[Metrics]),
            (
                "resource",
                !self.resources.is_empty(),
                &[Logs, Metrics, Traces],
            ),
            ("services", !self.services.is_empty(), &[Traces]),
            ("span_kinds", !self.span_kinds.is_empty(), &[Traces]),
            ("span_names", !self.span_names.is_empty(), &[Traces]),
        ];

        let mut given = arguments
            .iter()
            .filter(|(_, is_given, _)| *is_given)
            .peekable();
        if given.peek().is_none() {
            let known = arguments
                .iter()
                .filter(|(.., signals)| signals.contains(&signal));
            let known: Vec<&str> = known.map(|(name, ..)| *name).collect();
            return Err(format!("the block requires one of {}", known.join(", ")));
        }
        if let Some((name, ..)) = given.find(|(.., signals)| !signals.contains(&signal)) {
            return Err(format!("{signal} have no {name} to match on"));
        }

        let unknown = |kind: &&String| !SPAN_KINDS[1..].contains(&kind.as_str());
        match self.span_kinds.iter().find(unknown) {
            Some(kind) if self.match_type == MatchType::Strict => {
                Err(ValueError::not_one_of(kind, &SPAN_KINDS[1..])
                    .message()
                    .to_owned())
            }
            _ => Ok(()),
        }
    }
}

/// Matches a string against a list of alternatives.
#[derive(Debug)]
pub(super) enum StringMatcher {
    Same(Vec<String>),
    Found(Vec<Regex>),
}

impl StringMatcher {
    pub(super) fn new(by: MatchType, list: &[String]) -> Result<Self, PatternError> {
        match by {
            MatchType::Strict => Ok(Self::Same(list.to_vec())),
            MatchType::Regexp => {
                let patterns = list.iter().map(|source| search(source));
                let patterns = patterns.collect::<Result<_, _>>();
                patterns.map(Self::Found)
            }
        }
    }

    pub(super) fn matches(&self, text: &str) -> bool {
        match self {
            Self::Same(texts) => texts.iter().any(|wanted| wanted == text),
            Self::Found(patterns) => patterns.iter().any(|pattern| pattern.is_match(text)),
        }
    }
}

/// A required attribute with an optional value.
#[derive(Debug)]
struct AttributeMatcher {
    key: String,
    value: Option<ValueMatcher>,
}

#[derive(Debug)]
enum ValueMatcher {
    Same(protos::edit::Encoded<'static>),
    Found(Regex),
}

impl AttributeMatcher {
    fn new(by: MatchType, block: &AttributeBlock) -> Result<Self, String> {
        let value = match (by, &block.value) {
            (_, None) => None,
            (MatchType::Strict, Some(value)) => encode(value).map(ValueMatcher::Same),
            (MatchType::Regexp, Some(Value::String(pattern))) => {
                let pattern = search(pattern).map_err(|error| error.to_string())?;
                Some(ValueMatcher::Found(pattern))
            }
            (MatchType::Regexp, Some(_)) => {
                let key = &block.key;
                return Err(format!(
                    "the value of {key:?} must be a regular expression, not a number or boolean"
                ));
            }
        };
        Ok(Self {
            key: block.key.clone(),
            value,
        })
    }

    fn matches(&self, value: &AttributeValue<'_>) -> bool {
        use AttributeValue::{Bool, Double, Int, Text};
        match &self.value {
            None => true,
            Some(ValueMatcher::Same(wanted)) => match (wanted.view(), value) {
                (Text(wanted), Text(text)) => wanted == *text,
                (Bool(wanted), Bool(value)) => wanted == *value,
                (Int(wanted), Int(number)) => wanted == *number,
                (Double(wanted), Double(number)) => wanted == *number,
                _ => false,
            },
            Some(ValueMatcher::Found(pattern)) => match value {
                // Unlike `to_text`, this never uses an exponent.
                Double(number) if number.is_finite() => pattern.is_match(&number.to_string()),
                Text(_) | Bool(_) | Int(_) | Double(_) => pattern.is_match(&value.to_text()),
                _ => false,
            },
        }
    }
}
