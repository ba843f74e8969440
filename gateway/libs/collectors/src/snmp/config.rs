//! Parses `snmp.yml`, which defines credentials (`auths`) and modules.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use async_snmp::Oid;
use regex::Regex;
use syntax::stdlib::parse_yaml_texts;

use super::{auth::Auth, text::Type, yaml::Node};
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
pub struct Config {
    pub(super) auths: BTreeMap<String, Arc<Auth>>,
    pub(super) modules: BTreeMap<String, Arc<Module>>,
}

/// Defines the OIDs to query and how to convert the results to metrics.
#[derive(Clone, Debug)]
pub(super) struct Module {
    pub(super) walk: Vec<Oid>,
    pub(super) get: Vec<Oid>,
    pub(super) filters: Vec<Filter>,
    pub(super) metrics: Vec<Metric>,
    pub(super) requests: Requests,
}

/// Request settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Requests {
    pub(super) max_repetitions: u32,
    pub(super) retries: u32,
    pub(super) timeout: Duration,
    /// Whether to accept responses from an address other than the target's.
    pub(super) takes_any_source: bool,
    /// Whether to accept non-increasing OIDs during a walk.
    pub(super) takes_any_order: bool,
}

impl Default for Requests {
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
pub(super) struct Filter {
    pub(super) column: Oid,
    /// The columns that are fetched only for the selected rows.
    pub(super) targets: Vec<Oid>,
    pub(super) values: Vec<Regex>,
}

#[derive(Clone, Debug)]
pub(super) struct Metric {
    pub(super) name: String,
    pub(super) oid: Oid,
    pub(super) help: String,
    pub(super) kind: Kind,
    pub(super) indexes: Vec<Index>,
    pub(super) lookups: Vec<Lookup>,
    /// Regex extracts, keyed by metric name suffix. The first pattern that yields a number wins.
    pub(super) extracts: Vec<(String, Vec<Extract>)>,
    pub(super) names: BTreeMap<i64, String>,
    pub(super) offset: f64,
    /// 0 disables scaling.
    pub(super) scale: f64,
    pub(super) display_hint: String,
}

/// How an object is converted to samples.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Kind {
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
    Text(Type),
}

/// One component of a table index.
#[derive(Clone, Debug)]
pub(super) struct Index {
    pub(super) label: String,
    pub(super) kind: Type,
    /// 0 if the length is encoded in the index.
    pub(super) fixed_size: usize,
    /// Whether this component consumes the rest of the index.
    pub(super) is_implied: bool,
    pub(super) names: BTreeMap<i64, String>,
}

/// A label whose value is looked up in another column.
#[derive(Clone, Debug)]
pub(super) struct Lookup {
    /// The labels whose index components identify the row. If empty, the label is removed.
    pub(super) by: Vec<String>,
    pub(super) label: String,
    pub(super) oid: Oid,
    pub(super) kind: Type,
    pub(super) display_hint: String,
    pub(super) names: BTreeMap<i64, String>,
}

/// Extracts a number from a string.
#[derive(Clone, Debug)]
pub(super) struct Extract {
    pub(super) pattern: Regex,
    pub(super) value: String,
}

impl Config {
    /// Parses the contents of an `snmp.yml` file.
    ///
    /// # Errors
    /// Describes the problem and its location. Never includes values, because the file contains
    /// passwords.
    pub fn parse(text: &str, compile: Compile) -> Result<Self, ConfigError> {
        let value = parse_yaml_texts(text).map_err(ConfigError::Yaml)?;
        let root = Node::new(&value);
        let fields = root.fields(&["auths", "modules", "version"])?;
        let auths = fields.get("auths").entries()?.into_iter();
        let auths = auths.map(|(name, node)| Ok((name, Arc::new(Auth::read(&node)?))));
        let modules = fields.get("modules").entries()?.into_iter();
        let modules =
            modules.map(|(name, node)| Ok((name, Arc::new(Module::read(&node, compile)?))));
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

impl Module {
    fn read(node: &Node, compile: Compile) -> Result<Self, ConfigError> {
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
        let default = Requests::default();
        let flag = |name| fields.get(name).parse("true or false", false);
        let filters = fields.get("filters").list()?;
        let metrics = fields.get("metrics").list()?;
        Ok(Self {
            walk: oids(&fields.get("walk"))?,
            get: oids(&fields.get("get"))?,
            filters: filters
                .iter()
                .map(|filter| Filter::read(filter, compile))
                .collect::<Result<_, _>>()?,
            metrics: metrics
                .iter()
                .map(|metric| Metric::read(metric, compile))
                .collect::<Result<_, _>>()?,
            requests: Requests {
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

impl Filter {
    fn read(node: &Node, compile: Compile) -> Result<Self, ConfigError> {
        let fields = node.fields(&["oid", "targets", "values"])?;
        let values = fields.get("values").list()?;
        Ok(Self {
            column: oid(&fields.get("oid"))?,
            targets: oids(&fields.get("targets"))?,
            values: values
                .iter()
                .map(|value| compile(&value.text()?).map_err(|why| value.invalid(why)))
                .collect::<Result<_, _>>()?,
        })
    }
}

impl Metric {
    fn read(node: &Node, compile: Compile) -> Result<Self, ConfigError> {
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
            "counter" => Kind::Counter,
            "gauge" | "Float" | "Double" => Kind::Gauge,
            "DateAndTime" => Kind::DateAndTime,
            "ParseDateAndTime" => Kind::ParsedDate(fields.get("datetime_pattern").text()?),
            "NTPTimeStamp" => Kind::NtpTimestamp,
            "EnumAsInfo" => Kind::EnumAsInfo,
            "EnumAsStateSet" => Kind::EnumAsStateSet,
            "Bits" => Kind::Bits,
            _ => Kind::Text(text_type(&kind)?),
        };
        let indexes = fields.get("indexes").list()?;
        let lookups = fields.get("lookups").list()?;
        let extracts = fields.get("regex_extracts").entries()?.into_iter();
        let extracts = extracts.map(|(name, node)| {
            let extracts = node.list()?;
            let extracts = extracts
                .iter()
                .map(|extract| Extract::read(extract, compile));
            Ok((name, extracts.collect::<Result<_, ConfigError>>()?))
        });
        Ok(Self {
            name: fields.get("name").text()?,
            oid: oid(&fields.get("oid"))?,
            help: fields.get("help").text()?,
            kind,
            indexes: indexes.iter().map(Index::read).collect::<Result<_, _>>()?,
            lookups: lookups.iter().map(Lookup::read).collect::<Result<_, _>>()?,
            extracts: extracts.collect::<Result<_, ConfigError>>()?,
            names: fields.get("enum_values").enumeration()?,
            offset: fields.get("offset").parse("a number", 0.0)?,
            scale: fields.get("scale").parse("a number", 0.0)?,
            display_hint: fields.get("display_hint").text()?,
        })
    }
}

impl Index {
    fn read(node: &Node) -> Result<Self, ConfigError> {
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

impl Lookup {
    fn read(node: &Node) -> Result<Self, ConfigError> {
        let fields = node.fields(&[
            "labels",
            "labelname",
            "oid",
            "type",
            "display_hint",
            "enum_values",
        ])?;
        let by = fields.get("labels").texts()?;
        let (oid, kind) = if by.is_empty() {
            (Oid::empty(), Type::OctetString)
        } else {
            (oid(&fields.get("oid"))?, text_type(&fields.get("type"))?)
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

impl Extract {
    fn read(node: &Node, compile: Compile) -> Result<Self, ConfigError> {
        let fields = node.fields(&["regex", "value"])?;
        let value = fields.get("value");
        let pattern = fields.get("regex");
        let compiled = compile(&format!("^(?:{})$", pattern.text()?));
        Ok(Self {
            pattern: compiled.map_err(|why| pattern.invalid(why))?,
            value: if value.is_absent() {
                "$1".to_owned()
            } else {
                value.text()?
            },
        })
    }
}

fn text_type(node: &Node) -> Result<Type, ConfigError> {
    let name = node.text()?;
    Type::of(&name).ok_or_else(|| node.invalid(format!("has the unknown type {name:?}")))
}

fn oids(node: &Node) -> Result<Vec<Oid>, ConfigError> {
    node.list()?.iter().map(oid).collect()
}

fn oid(node: &Node) -> Result<Oid, ConfigError> {
    let text = node.text()?;
    let parsed = Oid::parse(text.trim_start_matches('.'));
    parsed.map_err(|_| node.invalid("must be an object identifier, such as 1.3.6.1.2.1.2"))
}
