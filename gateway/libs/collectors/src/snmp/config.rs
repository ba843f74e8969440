//! Parses `snmp.yml`, which defines credentials (`auths`) and modules.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use async_snmp::Oid;
use decoders::snmp::ValueType;
use regex::Regex;
use syntax::stdlib::parse_yaml_texts;

use super::{auth::AuthConfig, yaml::YamlNode};
use crate::BoxError;

/// Compiles a pattern in Go's syntax.
pub type Compile<'c> = &'c dyn Fn(&str) -> Result<Regex, BoxError>;

/// An `snmp_exporter` configuration is invalid.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    #[error("{0}")]
    Yaml(String),
    #[error("{path} {reason}")]
    Invalid { path: String, reason: String },
}

/// The contents of an `snmp.yml` file.
#[derive(Clone, Debug, Default)]
pub struct SnmpConfig {
    pub(super) auths: BTreeMap<String, Arc<AuthConfig>>,
    pub(super) modules: BTreeMap<String, Arc<SnmpModule>>,
}

/// Defines the OIDs to query and how to convert the results to metrics.
#[derive(Clone, Debug)]
pub(super) struct SnmpModule {
    pub(super) walk: Vec<Oid>,
    pub(super) get: Vec<Oid>,
    pub(super) filters: Vec<RowFilter>,
    pub(super) metrics: Vec<SnmpMetric>,
    pub(super) requests: WalkParams,
}

/// Request settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct WalkParams {
    pub(super) max_repetitions: u32,
    pub(super) retries: u32,
    pub(super) timeout: Duration,
    /// Whether to accept responses from an address other than the target's.
    pub(super) takes_any_source: bool,
    /// Whether to accept non-increasing OIDs during a walk.
    pub(super) takes_any_order: bool,
}

impl Default for WalkParams {
    fn default() -> Self {
        Self {
            max_repetitions: 25,
            retries: 3,
            timeout: Duration::from_secs(5),
            takes_any_source: false,
            takes_any_order: false,
        }
    }
}

/// Selects table rows by the value of one column.
#[derive(Clone, Debug)]
pub(super) struct RowFilter {
    pub(super) column: Oid,
    /// The columns that are fetched only for the selected rows.
    pub(super) targets: Vec<Oid>,
    pub(super) values: Vec<Regex>,
}

#[derive(Clone, Debug)]
pub(super) struct SnmpMetric {
    pub(super) name: String,
    pub(super) oid: Oid,
    pub(super) help: String,
    pub(super) kind: ValueConversion,
    pub(super) indexes: Vec<TableIndex>,
    pub(super) lookups: Vec<LabelLookup>,
    /// Regex extracts, keyed by metric name suffix. The first pattern that yields a number wins.
    pub(super) extracts: Vec<(String, Vec<RegexExtract>)>,
    pub(super) names: BTreeMap<i64, String>,
    pub(super) offset: f64,
    /// 0 disables scaling.
    pub(super) scale: f64,
    pub(super) display_hint: String,
}

/// How an object is converted to samples.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum ValueConversion {
    Counter,
    Gauge,
    DateAndTime,
    /// A date string with this `strptime` pattern.
    ParsedDate(String),
    NtpTimestamp,
    EnumAsInfo,
    EnumAsStateSet,
    Bits,
    /// A string, exposed as a label.
    Text(ValueType),
}

/// One component of a table index.
#[derive(Clone, Debug)]
pub(super) struct TableIndex {
    pub(super) label: String,
    pub(super) kind: ValueType,
    /// 0 if the length is encoded in the index.
    pub(super) fixed_size: usize,
    /// Whether this component consumes the rest of the index.
    pub(super) is_implied: bool,
    pub(super) names: BTreeMap<i64, String>,
}

/// A label whose value is looked up in another column.
#[derive(Clone, Debug)]
pub(super) struct LabelLookup {
    /// The labels whose index components identify the row. If empty, the label is removed.
    pub(super) by: Vec<String>,
    pub(super) label: String,
    pub(super) oid: Oid,
    pub(super) kind: ValueType,
    pub(super) display_hint: String,
    pub(super) names: BTreeMap<i64, String>,
}

/// Extracts a number from a string.
#[derive(Clone, Debug)]
pub(super) struct RegexExtract {
    pub(super) pattern: Regex,
    pub(super) value: String,
}

impl SnmpConfig {
    /// Parses the contents of an `snmp.yml` file.
    ///
    /// # Errors
    /// Describes the problem and its location. Never includes values, because the file contains
    /// passwords.
    pub fn parse(text: &str, compile: Compile) -> Result<Self, ConfigError> {
        let value = parse_yaml_texts(text).map_err(ConfigError::Yaml)?;
        let root = YamlNode::new(&value);
        let fields = root.fields(&["auths", "modules", "version"])?;
        let auths = fields.get("auths").entries()?.into_iter();
        let auths = auths.map(|(name, node)| Ok((name, Arc::new(AuthConfig::read(&node)?))));
        let modules = fields.get("modules").entries()?.into_iter();
        let modules =
            modules.map(|(name, node)| Ok((name, Arc::new(SnmpModule::read(&node, compile)?))));
        Ok(Self {
            auths: auths.collect::<Result<_, ConfigError>>()?,
            modules: modules.collect::<Result<_, ConfigError>>()?,
        })
    }

    /// Whether it has neither modules nor credentials.
    pub fn is_empty(&self) -> bool {
        self.auths.is_empty() && self.modules.is_empty()
    }

    /// Merges in `other`, whose entries win on name conflicts.
    pub fn merge(&mut self, other: Self) {
        self.auths.extend(other.auths);
        self.modules.extend(other.modules);
    }

    /// The names of the modules.
    pub fn modules(&self) -> impl Iterator<Item = &str> {
        self.modules.keys().map(|name| &**name)
    }

    /// The names of the credentials.
    pub fn auths(&self) -> impl Iterator<Item = &str> {
        self.auths.keys().map(|name| &**name)
    }
}

impl SnmpModule {
    fn read(node: &YamlNode, compile: Compile) -> Result<Self, ConfigError> {
        let fields = node.fields(&[
            "walk",
            "get",
            "metrics",
            "max_repetitions",
            "retries",
            "timeout",
            "use_unconnected_udp_socket",
            "allow_nonincreasing_oids",
            "filters",
        ])?;

        let default = WalkParams::default();
        let flag = |name| fields.get(name).parse("true or false", false);
        let filters = fields.get("filters").list()?;
        let metrics = fields.get("metrics").list()?;

        Ok(Self {
            walk: parse_oids(&fields.get("walk"))?,
            get: parse_oids(&fields.get("get"))?,
            filters: filters
                .iter()
                .map(|filter| RowFilter::read(filter, compile))
                .collect::<Result<_, _>>()?,
            metrics: metrics
                .iter()
                .map(|metric| SnmpMetric::read(metric, compile))
                .collect::<Result<_, _>>()?,
            requests: WalkParams {
                max_repetitions: fields
                    .get("max_repetitions")
                    .parse("a number", default.max_repetitions)?,
                retries: fields.get("retries").parse("a number", default.retries)?,
                timeout: fields.get("timeout").duration(default.timeout)?,
                takes_any_source: flag("use_unconnected_udp_socket")?,
                takes_any_order: flag("allow_nonincreasing_oids")?,
            },
        })
    }
}

impl RowFilter {
    fn read(node: &YamlNode, compile: Compile) -> Result<Self, ConfigError> {
        let fields = node.fields(&["oid", "targets", "values"])?;
        let values = fields.get("values").list()?;
        Ok(Self {
            column: parse_oid(&fields.get("oid"))?,
            targets: parse_oids(&fields.get("targets"))?,
            values: values
                .iter()
                .map(|value| compile(&value.text()?).map_err(|error| value.invalid(error)))
                .collect::<Result<_, _>>()?,
        })
    }
}

impl SnmpMetric {
    fn read(node: &YamlNode, compile: Compile) -> Result<Self, ConfigError> {
        let fields = node.fields(&[
            "name",
            "oid",
            "type",
            "help",
            "indexes",
            "lookups",
            "regex_extracts",
            "datetime_pattern",
            "enum_values",
            "offset",
            "scale",
            "display_hint",
        ])?;

        let kind = fields.get("type");
        let kind = match &*kind.text()? {
            "counter" => ValueConversion::Counter,
            "gauge" | "Float" | "Double" => ValueConversion::Gauge,
            "DateAndTime" => ValueConversion::DateAndTime,
            "ParseDateAndTime" => {
                ValueConversion::ParsedDate(fields.get("datetime_pattern").text()?)
            }
            "NTPTimeStamp" => ValueConversion::NtpTimestamp,
            "EnumAsInfo" => ValueConversion::EnumAsInfo,
            "EnumAsStateSet" => ValueConversion::EnumAsStateSet,
            "Bits" => ValueConversion::Bits,
            _ => ValueConversion::Text(text_type(&kind)?),
        };

        let indexes = fields.get("indexes").list()?;
        let lookups = fields.get("lookups").list()?;
        let extracts = fields.get("regex_extracts").entries()?.into_iter();
        let extracts = extracts.map(|(name, node)| {
            let extracts = node.list()?;
            let extracts = extracts
                .iter()
                .map(|extract| RegexExtract::read(extract, compile));
            Ok((name, extracts.collect::<Result<_, ConfigError>>()?))
        });

        Ok(Self {
            name: fields.get("name").text()?,
            oid: parse_oid(&fields.get("oid"))?,
            help: fields.get("help").text()?,
            kind,
            indexes: indexes
                .iter()
                .map(TableIndex::read)
                .collect::<Result<_, _>>()?,
            lookups: lookups
                .iter()
                .map(LabelLookup::read)
                .collect::<Result<_, _>>()?,
            extracts: extracts.collect::<Result<_, ConfigError>>()?,
            names: fields.get("enum_values").enumeration()?,
            offset: fields.get("offset").parse("a number", 0.0)?,
            scale: fields.get("scale").parse("a number", 0.0)?,
            display_hint: fields.get("display_hint").text()?,
        })
    }
}

impl TableIndex {
    fn read(node: &YamlNode) -> Result<Self, ConfigError> {
        let fields = node.fields(&["labelname", "type", "fixed_size", "implied", "enum_values"])?;
        Ok(Self {
            label: fields.get("labelname").text()?,
            kind: text_type(&fields.get("type"))?,
            fixed_size: fields.get("fixed_size").parse("a number", 0)?,
            is_implied: fields.get("implied").parse("true or false", false)?,
            names: fields.get("enum_values").enumeration()?,
        })
    }
}

impl LabelLookup {
    fn read(node: &YamlNode) -> Result<Self, ConfigError> {
        let fields = node.fields(&[
            "labels",
            "labelname",
            "oid",
            "type",
            "display_hint",
            "enum_values",
        ])?;
        let by = fields.get("labels").strings()?;
        let (oid, kind) = if by.is_empty() {
            (Oid::empty(), ValueType::OctetString)
        } else {
            (
                parse_oid(&fields.get("oid"))?,
                text_type(&fields.get("type"))?,
            )
        };
        Ok(Self {
            by,
            label: fields.get("labelname").text()?,
            oid,
            kind,
            display_hint: fields.get("display_hint").text()?,
            names: fields.get("enum_values").enumeration()?,
        })
    }
}

impl RegexExtract {
    fn read(node: &YamlNode, compile: Compile) -> Result<Self, ConfigError> {
        let fields = node.fields(&["regex", "value"])?;
        let value = fields.get("value");
        let pattern = fields.get("regex");
        let compiled = compile(&format!("^(?:{})$", pattern.text()?));
        Ok(Self {
            pattern: compiled.map_err(|error| pattern.invalid(error))?,
            value: if value.is_absent() {
                "$1".to_owned()
            } else {
                value.text()?
            },
        })
    }
}

fn text_type(node: &YamlNode) -> Result<ValueType, ConfigError> {
    let name = node.text()?;
    ValueType::from_name(&name)
        .ok_or_else(|| node.invalid(format!("has the unknown type {name:?}")))
}

fn parse_oids(node: &YamlNode) -> Result<Vec<Oid>, ConfigError> {
    node.list()?.iter().map(parse_oid).collect()
}

fn parse_oid(node: &YamlNode) -> Result<Oid, ConfigError> {
    let text = node.text()?;
    let parsed = Oid::parse(text.trim_start_matches('.'));
    parsed.map_err(|_| node.invalid("must be an object identifier, such as 1.3.6.1.2.1.2"))
}
