//! Parser operators, which extract fields from a string.

use data_encoding::HEXLOWER_PERMISSIVE;
use ottl::{Compile, GroupExtractor, csv_fields, split_pairs};
use protos::large_integers::fits_double;

use super::{
    container::{ContainerFormat, ContainerParser},
    severity::SeverityParser,
    time::TimeParser,
    uri,
};
use crate::{
    EntryError, EntryField, LogEntry, Map, SettingError, Severity, Value,
    json::parse_object_fields,
    pipeline::{Change, OperatorKind},
    settings::OperatorSettings,
    syslog::{SyslogFormat, SyslogMessage, SyslogPriority},
};

/// Parses a string into fields.
type Parse = Box<dyn Fn(&str, &LogEntry) -> Result<ParserOutput, EntryError> + Send + Sync>;

enum ParserOutput {
    /// The fields of an object. They are merged into the target without an intermediate map.
    Fields(Vec<(String, Value)>),
    Value(Value),
}

/// Settings common to all parsers.
struct ParserOperator {
    from: EntryField,
    to: EntryField,
    body: Option<EntryField>,
    found: EmbeddedParsers,
}

/// Parsers that run on the extracted fields.
#[derive(Default)]
struct EmbeddedParsers {
    time: Option<TimeParser>,
    severity: Option<SeverityParser>,
    trace: Option<TraceParser>,
    scope_name: Option<EntryField>,
}

impl EmbeddedParsers {
    fn new(settings: &OperatorSettings<'_>) -> Result<Self, SettingError> {
        fn inside<T>(
            settings: &OperatorSettings<'_>,
            name: &str,
            read: impl FnOnce(&OperatorSettings<'_>) -> Result<T, SettingError>,
        ) -> Result<Option<T>, SettingError> {
            let inside = settings.inside(name)?;
            let read = inside.map(|inside| read(&inside));
            read.transpose().map_err(|error| error.within(name))
        }
        Ok(Self {
            time: inside(settings, "timestamp", TimeParser::new)?,
            severity: inside(settings, "severity", SeverityParser::new)?,
            trace: inside(settings, "trace", TraceParser::new)?,
            scope_name: inside(settings, "scope_name", |settings| {
                OperatorSettings::required("parse_from", settings.field("parse_from", false)?)
            })?,
        })
    }

    /// Runs all embedded parsers and returns the first error.
    fn find(&self, entry: &mut LogEntry) -> Result<(), EntryError> {
        let time = self.time.as_ref().map_or(Ok(()), |time| time.parse(entry));
        let severity = self.severity.as_ref();
        let severity = severity.map_or(Ok(()), |severity| severity.parse(entry));
        let trace = self
            .trace
            .as_ref()
            .map_or(Ok(()), |trace| trace.parse(entry));
        let scope = self.scope_name.as_ref();
        let scope = scope.map_or(Ok(()), |field| set_scope_name(field, entry));
        time.map_err(|error| error.embedded("time"))?;
        severity.map_err(|error| error.embedded("severity"))?;
        trace.map_err(|error| error.embedded("trace"))?;
        scope.map_err(|error| error.embedded("scope_name"))
    }
}

fn build_parser(settings: &OperatorSettings<'_>, parse: Parse) -> Result<Change, SettingError> {
    let parser = ParserOperator {
        from: settings
            .field("parse_from", false)?
            .unwrap_or(EntryField::BODY),
        to: settings
            .field("parse_to", true)?
            .unwrap_or(EntryField::ATTRIBUTES),
        body: settings.field("body", false)?,
        found: EmbeddedParsers::new(settings)?,
    };
    if parser.body.is_some() && parser.to == EntryField::BODY {
        return Err(SettingError::invalid(
            "'parse_to: body' not allowed when 'body' is configured",
        ));
    }
    Ok(Box::new(move |entry| {
        let value = parser
            .from
            .get(entry)
            .ok_or_else(|| EntryError::MissingInput(parser.from.clone()))?;
        let text = value.as_str().ok_or_else(|| {
            EntryError::invalid(format!("cannot parse {value}: expected a string"))
        })?;
        match parse(text, entry)? {
            ParserOutput::Fields(fields) => parser.to.merge(entry, fields),
            ParserOutput::Value(value) => parser.to.set(entry, value),
        }
        if let Some(body) = parser.body.as_ref().and_then(|body| body.get(entry)) {
            entry.body = body.clone();
        }
        parser.found.find(entry)
    }))
}

pub(crate) fn json(settings: &OperatorSettings<'_>) -> Result<Change, SettingError> {
    let keeps_ints = settings.flag("parse_ints", false)?;
    build_parser(
        settings,
        Box::new(move |text, _| {
            let mut fields = parse_object_fields(text)
                .map_err(EntryError::Json)?
                .ok_or_else(|| EntryError::invalid("invalid JSON: expected an object"))?;
            if !keeps_ints {
                fields.iter_mut().for_each(|(_, value)| make_doubles(value));
            }
            Ok(ParserOutput::Fields(fields))
        }),
    )
}

/// As in Go, JSON numbers become doubles, except for the integers that this would round.
pub(super) fn make_doubles(value: &mut Value) {
    match value {
        Value::Number(number) if number.as_i64().is_none_or(fits_double) => {
            if let Some(double) = number.as_f64() {
                *value = double.into();
            }
        }
        Value::Array(values) => values.iter_mut().for_each(make_doubles),
        Value::Object(entries) => entries.values_mut().for_each(make_doubles),
        _ => {}
    }
}

pub(crate) fn json_array(settings: &OperatorSettings<'_>) -> Result<Change, SettingError> {
    let header = settings.text("header")?.filter(|header| !header.is_empty());
    let header =
        header.map(|header| -> Vec<String> { header.split(',').map(str::to_owned).collect() });
    build_parser(
        settings,
        Box::new(move |text, _| {
            let values: Result<Vec<Value>, _> =
                crate::parse_json(text).and_then(serde_json::from_value);
            let values = values.map_err(EntryError::JsonArray)?;
            // Nested values are kept as JSON strings.
            let values = values.into_iter().map(|value| match value {
                Value::Object(_) | Value::Array(_) => Value::String(value.to_string()),
                value => value,
            });
            match &header {
                None => Ok(ParserOutput::Value(Value::Array(values.collect()))),
                Some(header) => pair_with_names(header, values.collect()),
            }
        }),
    )
}

/// Pairs values with names. The counts must match.
fn pair_with_names(names: &[String], values: Vec<Value>) -> Result<ParserOutput, EntryError> {
    if names.len() == values.len() {
        Ok(ParserOutput::Fields(
            names.iter().cloned().zip(values).collect(),
        ))
    } else {
        Err(EntryError::invalid(format!(
            "wrong number of fields: expected {}, found {}",
            names.len(),
            values.len()
        )))
    }
}

pub(crate) fn regex(
    settings: &OperatorSettings<'_>,
    compile: Compile,
) -> Result<Change, SettingError> {
    let source = settings.text("regex")?.filter(|source| !source.is_empty());
    let pattern = compile(OperatorSettings::required("regex", source)?)?;
    // The `cache` setting has no effect, because matching is fast enough without one.
    settings.value("cache");
    let extractor = GroupExtractor::new(pattern);
    if !extractor.has_names() {
        return Err(SettingError::invalid(
            "no named capture groups in regex pattern: use one such as '^(?P<my_key>.*)$'",
        ));
    }

    build_parser(
        settings,
        Box::new(move |text, _| {
            let groups = extractor
                .extract(text)
                .ok_or_else(|| EntryError::invalid("regex pattern does not match"))?;
            let fields =
                groups.map(|(name, text)| (name.to_owned(), Value::from(text.unwrap_or_default())));
            Ok(ParserOutput::Fields(fields.collect()))
        }),
    )
}

pub(crate) fn csv(settings: &OperatorSettings<'_>) -> Result<Change, SettingError> {
    let character = |name: &str, default: char| -> Result<char, SettingError> {
        let text = settings.text(name)?.unwrap_or_default();
        let mut characters = text.chars();
        match (characters.next(), characters.next()) {
            (None, _) => Ok(default),
            (Some(character), None) => Ok(character),
            _ => Err(SettingError::invalid(format!("invalid '{name}': '{text}'"))),
        }
    };

    let delimiter = character("delimiter", ',')?;
    let header_delimiter = character("header_delimiter", delimiter)?;
    let is_lazy = settings.flag("lazy_quotes", false)?;
    let ignores_quotes = settings.flag("ignore_quotes", false)?;
    if is_lazy && ignores_quotes {
        return Err(SettingError::invalid(
            "only one of 'ignore_quotes' or 'lazy_quotes' can be true",
        ));
    }

    let given = |name| -> Result<Option<String>, SettingError> {
        let text = settings.text(name)?.filter(|text| !text.is_empty());
        Ok(text.map(str::to_owned))
    };
    let header = match (given("header")?, given("header_attribute")?) {
        (None, None) => {
            return Err(SettingError::invalid(
                "missing required field 'header' or 'header_attribute'",
            ));
        }
        (Some(_), Some(_)) => {
            return Err(SettingError::invalid(
                "only one header parameter can be set: 'header' or 'header_attribute'",
            ));
        }
        (Some(header), _) if !header.contains(header_delimiter) => {
            return Err(SettingError::invalid("missing field delimiter in header"));
        }
        (Some(header), _) => Ok(header),
        (_, Some(attribute)) => Err(attribute),
    };

    build_parser(
        settings,
        Box::new(move |text, entry| {
            let header = match &header {
                Ok(header) => header.as_str(),
                Err(attribute) => {
                    let header = entry.attributes.get(attribute).and_then(Value::as_str);
                    header.ok_or_else(|| {
                        EntryError::invalid(format!(
                            "failed to read dynamic header attribute {attribute}"
                        ))
                    })?
                }
            };
            let names: Vec<String> = header.split(header_delimiter).map(str::to_owned).collect();
            let fields = if ignores_quotes {
                text.split(delimiter).map(str::to_owned).collect()
            } else {
                csv_fields(text, delimiter, is_lazy)
                    .map_err(|error| EntryError::invalid(error.to_string()))?
            };
            pair_with_names(&names, fields.into_iter().map(Value::from).collect())
        }),
    )
}

pub(crate) fn key_value(settings: &OperatorSettings<'_>) -> Result<Change, SettingError> {
    let text = |name, default: &str| -> Result<String, SettingError> {
        let text = settings.text(name)?.filter(|text| !text.is_empty());
        Ok(text.unwrap_or(default).to_owned())
    };
    let delimiter = text("delimiter", "=")?;
    let between = text("pair_delimiter", " ")?;
    if delimiter == between {
        return Err(SettingError::invalid(
            "delimiter and pair_delimiter cannot be the same value",
        ));
    }

    build_parser(
        settings,
        Box::new(move |text, _| {
            if text.is_empty() {
                return Err(EntryError::invalid("cannot parse an empty string"));
            }
            let pairs = split_pairs(text, &between).ok_or_else(|| {
                EntryError::invalid(
                    "failed to parse pairs from input: never reached the end of a quoted value",
                )
            })?;
            let pairs = pairs.iter().map(|pair| {
                let (name, value) = pair.split_once(&delimiter).ok_or_else(|| {
                    EntryError::invalid(format!(
                        "cannot split {pair:?} into 2 items, got 1 item(s)"
                    ))
                })?;
                Ok((name.trim().to_owned(), Value::from(value.trim())))
            });
            Ok(ParserOutput::Fields(
                pairs.collect::<Result<Vec<_>, EntryError>>()?,
            ))
        }),
    )
}

pub(crate) fn uri(settings: &OperatorSettings<'_>) -> Result<Change, SettingError> {
    build_parser(
        settings,
        Box::new(|text, _| uri::parse(text).map(ParserOutput::Value)),
    )
}

pub(crate) fn container(settings: &OperatorSettings<'_>) -> Result<OperatorKind, SettingError> {
    let format = match settings.text("format")?.unwrap_or_default() {
        "" => None,
        "docker" => Some(ContainerFormat::Docker),
        "crio" | "containerd" => Some(ContainerFormat::Cri),
        _ => {
            return Err(SettingError::invalid(
                "operator config has an invalid 'format' field: use one of 'docker', 'crio', 'containerd'",
            ));
        }
    };

    let to = settings
        .field("parse_to", true)?
        .unwrap_or(EntryField::ATTRIBUTES);
    if to != EntryField::ATTRIBUTES {
        return Err(SettingError::invalid("'parse_to' can only be attributes"));
    }
    settings.value("cache");

    let container = ContainerParser {
        format,
        from: settings
            .field("parse_from", false)?
            .unwrap_or(EntryField::BODY),
        adds_metadata: settings.flag("add_metadata_from_filepath", true)?,
    };
    let found = EmbeddedParsers::new(settings)?;
    Ok(OperatorKind::Container(Box::new(move |entry, cache| {
        let parsed = container.parse(entry, cache);
        found.find(entry).and(parsed)
    })))
}

pub(crate) fn time(settings: &OperatorSettings<'_>) -> Result<Change, SettingError> {
    let time = TimeParser::new(settings)?;
    Ok(Box::new(move |entry| time.parse(entry)))
}

pub(crate) fn severity(settings: &OperatorSettings<'_>) -> Result<Change, SettingError> {
    let severity = SeverityParser::new(settings)?;
    Ok(Box::new(move |entry| severity.parse(entry)))
}

pub(crate) fn scope_name(settings: &OperatorSettings<'_>) -> Result<Change, SettingError> {
    let field = OperatorSettings::required("parse_from", settings.field("parse_from", false)?)?;
    Ok(Box::new(move |entry| set_scope_name(&field, entry)))
}

fn set_scope_name(field: &EntryField, entry: &mut LogEntry) -> Result<(), EntryError> {
    let value = field
        .get(entry)
        .ok_or_else(|| EntryError::MissingInput(field.clone()))?;
    let name = value.as_str().ok_or_else(|| {
        EntryError::invalid(format!("{value} cannot be a scope name: expected a string"))
    })?;
    entry.scope_name = name.to_owned();
    Ok(())
}

pub(crate) fn trace(settings: &OperatorSettings<'_>) -> Result<Change, SettingError> {
    let trace = TraceParser::new(settings)?;
    Ok(Box::new(move |entry| trace.parse(entry)))
}

/// Parses the trace ID, span ID and trace flags.
struct TraceParser([EntryField; 3]);

impl TraceParser {
    fn new(settings: &OperatorSettings<'_>) -> Result<Self, SettingError> {
        let field = |name: &str| -> Result<EntryField, SettingError> {
            let given = match settings.inside(name)? {
                Some(inside) => inside.field("parse_from", false)?,
                None => None,
            };
            match given {
                Some(field) => Ok(field),
                None => EntryField::new(&format!("body.{name}"), false)
                    .map_err(|error| SettingError::field(name, error)),
            }
        };
        Ok(Self([
            field("trace_id")?,
            field("span_id")?,
            field("trace_flags")?,
        ]))
    }

    fn parse(&self, entry: &mut LogEntry) -> Result<(), EntryError> {
        let read = |field: &EntryField| -> Result<Vec<u8>, EntryError> {
            match field.get(entry) {
                None => Ok(Vec::new()),
                Some(Value::String(text)) => decode_hex(text),
                Some(other) => decode_hex(&other.to_string()),
            }
        };
        let [trace, span, flags] = self.0.each_ref().map(read);
        let mut failed = Ok(());
        for (bytes, found, name) in [
            (trace, &mut entry.trace_id, "trace_id"),
            (span, &mut entry.span_id, "span_id"),
            (flags, &mut entry.trace_flags, "trace_flags"),
        ] {
            match bytes {
                Ok(bytes) => *found = bytes,
                Err(error) => {
                    failed = Err(EntryError::invalid(format!(
                        "error decoding {name}: {error}"
                    )))
                }
            }
        }
        failed
    }
}

fn decode_hex(text: &str) -> Result<Vec<u8>, EntryError> {
    HEXLOWER_PERMISSIVE
        .decode(text.as_bytes())
        .map_err(|_| EntryError::invalid(format!("{text:?} is not hexadecimal")))
}

/// The OpenTelemetry severity number and the Collector's name for each syslog severity.
const SYSLOG_SEVERITIES: [(u8, &str); 8] = [
    (21, "emerg"),
    (19, "alert"),
    (18, "crit"),
    (17, "err"),
    (13, "warning"),
    (10, "notice"),
    (9, "info"),
    (5, "debug"),
];

/// Settings of `syslog_parser`.
#[derive(Clone, Debug)]
struct SyslogParser {
    /// The required format, or `None` to accept both RFCs and vendor variants.
    format: Option<SyslogFormat>,
    zone: jiff::tz::TimeZone,
    may_skip_priority: bool,
}

pub(crate) fn syslog(settings: &OperatorSettings<'_>) -> Result<Change, SettingError> {
    let protocol = settings
        .text("protocol")?
        .unwrap_or_default()
        .to_lowercase();
    let is_counted = settings.flag("enable_octet_counting", false)?;
    let trailer = settings.text("non_transparent_framing_trailer")?;
    settings.value("max_octets");

    let format = match protocol.as_str() {
        "" => return Err(SettingError::invalid("missing field 'protocol'")),
        "none" => None,
        "rfc5424" => Some(SyslogFormat::Rfc5424),
        "rfc3164" if is_counted || trailer.is_some() => {
            return Err(SettingError::invalid(
                "octet_counting and non_transparent_framing are only compatible with protocol rfc5424",
            ));
        }
        "rfc3164" => Some(SyslogFormat::Rfc3164),
        other => {
            return Err(SettingError::invalid(format!(
                "unsupported protocol version: {other}"
            )));
        }
    };
    match trailer {
        Some(_) if is_counted => {
            return Err(SettingError::invalid(
                "only one of octet_counting or non_transparent_framing can be enabled",
            ));
        }
        None | Some("NUL" | "LF") => {}
        Some(other) => {
            return Err(SettingError::invalid(format!(
                "invalid non_transparent_framing_trailer '{other}'. Must be either 'LF' or 'NUL'"
            )));
        }
    }

    let location = settings.text("location")?.filter(|name| !name.is_empty());
    let location = location.unwrap_or("UTC");
    let syslog = SyslogParser {
        format: settings
            .flag("strict_protocol", false)?
            .then_some(format)
            .flatten(),
        zone: match location {
            "Local" => jiff::tz::TimeZone::system(),
            name => jiff::fmt::temporal::DateTimeParser::new()
                .parse_time_zone(name)
                .map_err(|_| SettingError::invalid(format!("failed to load location {name}")))?,
        },
        may_skip_priority: settings.flag("allow_skip_pri_header", false)?,
    };
    let from = settings
        .field("parse_from", false)?
        .unwrap_or(EntryField::BODY);
    let to = settings
        .field("parse_to", true)?
        .unwrap_or(EntryField::ATTRIBUTES);
    let found = EmbeddedParsers::new(settings)?;

    Ok(Box::new(move |entry| {
        let value = from
            .get(entry)
            .ok_or_else(|| EntryError::MissingInput(from.clone()))?;
        let text = value
            .as_str()
            .ok_or_else(|| EntryError::invalid(format!("{value} cannot be parsed as syslog")))?;
        // With octet counting, the message may have a length prefix.
        let text = match text.split_once(' ').filter(|_| is_counted) {
            Some((length, text)) if length.bytes().all(|digit| digit.is_ascii_digit()) => text,
            _ => text,
        };
        let text = text.trim_end_matches(['\r', '\n', '\0']).to_owned();
        let message = if format.is_some() {
            let message = SyslogMessage::read(&text, None);
            syslog.check(&text, &message)?;
            message
        } else {
            SyslogMessage::unparsed(&text)
        };
        let fields = fields(&message);
        to.merge(entry, fields);
        let now = jiff::Timestamp::from_nanosecond(entry.observed.into()).ok();
        entry.timestamp = message
            .time
            .and_then(|time| time.time_in(now, &syslog.zone));
        if let Some(priority) = message.priority {
            let (severity, name) = SYSLOG_SEVERITIES[usize::from(priority.severity_number())];
            entry.severity = Severity(severity);
            entry.severity_text = name.to_owned();
        }
        found.find(entry)
    }))
}

impl SyslogParser {
    fn check(&self, text: &str, message: &SyslogMessage<'_>) -> Result<(), EntryError> {
        match message.priority {
            None if !self.may_skip_priority => Err(EntryError::invalid(
                "expecting a priority value within angle brackets",
            )),
            _ if message.text.is_empty() && message.time.is_none() && !message.is_known => Err(
                EntryError::invalid("the message matches neither RFC 5424 nor RFC 3164"),
            ),
            _ => match self.format {
                Some(format) if !format.matches(text, message) => {
                    Err(EntryError::SyslogFormat(format))
                }
                _ => Ok(()),
            },
        }
    }
}

fn fields(message: &SyslogMessage<'_>) -> Vec<(String, Value)> {
    const FIELDS_MAX: usize = 10;

    let mut fields = Vec::with_capacity(FIELDS_MAX);
    for (name, value) in [
        ("hostname", message.hostname),
        ("appname", message.app_name),
        ("proc_id", message.proc_id),
        ("msg_id", message.msg_id),
        ("message", message.text),
    ] {
        if !value.is_empty() {
            fields.push((name.to_owned(), value.into()));
        }
    }

    if let Some(priority) = message.priority {
        fields.push((
            "priority".to_owned(),
            SyslogPriority::number(priority).into(),
        ));
        fields.push(("facility".to_owned(), priority.facility_number().into()));
        fields.push(("facility_text".to_owned(), priority.facility().into()));
    }
    if let Some(version) = message.version {
        fields.push(("version".to_owned(), version.into()));
    }

    let mut data = Map::new();
    for (id, name, value) in message.data() {
        let element = data.entry(id).or_insert_with(|| Value::Object(Map::new()));
        if let (Value::Object(element), false) = (element, name.is_empty()) {
            element.insert(name.to_owned(), value.into_owned().into());
        }
    }
    if !data.is_empty() {
        fields.push(("structured_data".to_owned(), data.into()));
    }
    fields
}
