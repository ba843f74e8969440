//! Protobuf schemas of the Datadog agent, and the v0.5 string table format.

use super::tree::{
    FieldKind::{self, List, Map, One},
    ScalarType::{Double, Fixed, Id, Int, Message, Text, Zigzag},
    Schema, ValueTree,
};
use crate::translate::{ElementCounter, FormatError};

/// `AgentPayload`. Field names match those of `TracerPayload`.
pub(super) const AGENT: &Schema = &[
    (1, "hostname", One(Text)),
    (2, "env", One(Text)),
    (5, "tracer_payloads", List(Message(PAYLOAD))),
    (11, "indexed_payloads", List(Message(INDEXED))),
];

const PAYLOAD: &Schema = &[
    (1, "container_id", One(Text)),
    (2, "language_name", One(Text)),
    (3, "language_version", One(Text)),
    (4, "tracer_version", One(Text)),
    (6, "chunks", List(Message(CHUNK))),
    (7, "tags", Map(Text)),
    (8, "env", One(Text)),
    (9, "hostname", One(Text)),
    (10, "app_version", One(Text)),
];

const CHUNK: &Schema = &[(1, "priority", One(Int)), (3, "spans", List(Message(SPAN)))];

const SPAN: &Schema = &[
    (1, "service", One(Text)),
    (2, "name", One(Text)),
    (3, "resource", One(Text)),
    (4, "trace_id", One(Int)),
    (5, "span_id", One(Int)),
    (6, "parent_id", One(Int)),
    (7, "start", One(Int)),
    (8, "duration", One(Int)),
    (9, "error", One(Int)),
    (10, "meta", Map(Text)),
    (11, "metrics", Map(Double)),
    (12, "type", One(Text)),
    (14, "span_links", List(Message(LINK))),
    (15, "span_events", List(Message(EVENT))),
];

const LINK: &Schema = &[
    (1, "trace_id", One(Int)),
    (2, "trace_id_high", One(Int)),
    (3, "span_id", One(Int)),
    (4, "attributes", Map(Text)),
    (5, "tracestate", One(Text)),
    (6, "flags", One(Int)),
];

const EVENT: &Schema = &[
    (1, "time_unix_nano", One(Fixed)),
    (2, "name", One(Text)),
    (3, "attributes", Map(Message(VALUE))),
];

const VALUE: &Schema = &[
    (1, "type", One(Int)),
    (2, "string_value", One(Text)),
    (3, "bool_value", One(Int)),
    (4, "int_value", One(Int)),
    (5, "double_value", One(Double)),
    (
        6,
        "array_value",
        One(Message(&[(1, "values", List(Message(ELEMENT)))])),
    ),
];

/// Like `VALUE`, without arrays.
const ELEMENT: &Schema = &[
    (1, "type", One(Int)),
    (2, "string_value", One(Text)),
    (3, "bool_value", One(Int)),
    (4, "int_value", One(Int)),
    (5, "double_value", One(Double)),
];

/// `idx.TracerPayload`, where strings are indexes into `texts`.
const INDEXED: &Schema = &[
    (1, "texts", List(Text)),
    (2, "container_id", One(Int)),
    (3, "language_name", One(Int)),
    (4, "language_version", One(Int)),
    (5, "tracer_version", One(Int)),
    (7, "env", One(Int)),
    (8, "hostname", One(Int)),
    (9, "app_version", One(Int)),
    (10, "attributes", INDEXED_ATTRIBUTES),
    (
        11,
        "chunks",
        List(Message(&[
            (1, "priority", One(Int)),
            (4, "spans", List(Message(INDEXED_SPAN))),
            (6, "trace_id", One(Id)),
        ])),
    ),
];

const INDEXED_SPAN: &Schema = &[
    (1, "service", One(Int)),
    (2, "name", One(Int)),
    (3, "resource", One(Int)),
    (4, "span_id", One(Fixed)),
    (5, "parent_id", One(Int)),
    (6, "start", One(Fixed)),
    (7, "duration", One(Int)),
    (8, "error", One(Int)),
    (9, "attributes", INDEXED_ATTRIBUTES),
    (10, "type", One(Int)),
    (
        11,
        "span_links",
        List(Message(&[
            (1, "trace_id", One(Id)),
            (2, "span_id", One(Fixed)),
            (3, "attributes", INDEXED_ATTRIBUTES),
            (4, "tracestate", One(Int)),
            (5, "flags", One(Int)),
        ])),
    ),
    (
        12,
        "span_events",
        List(Message(&[
            (1, "time_unix_nano", One(Fixed)),
            (2, "name", One(Int)),
            (3, "attributes", INDEXED_ATTRIBUTES),
        ])),
    ),
    (13, "env", One(Int)),
    (14, "version", One(Int)),
    (15, "component", One(Int)),
    (16, "kind", One(Int)),
];

const INDEXED_ATTRIBUTES: FieldKind = List(Message(&[
    (1, "key", One(Int)),
    (
        2,
        "value",
        One(Message(&[
            (1, "text", One(Int)),
            (2, "bool", One(Int)),
            (3, "double", One(Double)),
            (4, "int", One(Int)),
            (
                6,
                "list",
                One(Message(&[(1, "values", List(Message(INDEXED_ELEMENT)))])),
            ),
            (
                7,
                "map",
                One(Message(&[(
                    1,
                    "values",
                    List(Message(&[
                        (1, "key", One(Int)),
                        (2, "value", One(Message(INDEXED_ELEMENT))),
                    ])),
                )])),
            ),
        ])),
    ),
]));

/// A value inside an array or map.
const INDEXED_ELEMENT: &Schema = &[
    (1, "text", One(Int)),
    (2, "bool", One(Int)),
    (3, "double", One(Double)),
    (4, "int", One(Int)),
];

/// `MetricPayload`.
pub(super) const SERIES: &Schema = &[(
    1,
    "series",
    List(Message(&[
        (
            1,
            "resources",
            List(Message(&[(1, "type", One(Text)), (2, "name", One(Text))])),
        ),
        (2, "metric", One(Text)),
        (3, "tags", List(Text)),
        (
            4,
            "points",
            List(Message(&[
                (1, "value", One(Double)),
                (2, "timestamp", One(Int)),
            ])),
        ),
        (5, "type", One(Int)),
        (7, "source_type_name", One(Text)),
        (8, "interval", One(Int)),
    ])),
)];

/// `SketchPayload`.
pub(super) const SKETCHES: &Schema = &[(
    1,
    "sketches",
    List(Message(&[
        (1, "metric", One(Text)),
        (2, "host", One(Text)),
        (4, "tags", List(Text)),
        (
            7,
            "dogsketches",
            List(Message(&[
                (1, "ts", One(Int)),
                (2, "cnt", One(Int)),
                (3, "min", One(Double)),
                (4, "max", One(Double)),
                (6, "sum", One(Double)),
                (7, "k", List(Zigzag)),
                (8, "n", List(Int)),
            ])),
        ),
    ])),
)];

/// Order of the positional span fields in `/v0.5/traces`.
const ORDER: [&str; 12] = [
    "service",
    "name",
    "resource",
    "trace_id",
    "span_id",
    "parent_id",
    "start",
    "duration",
    "error",
    "meta",
    "metrics",
    "type",
];

/// Resolves a v0.5 payload into lists of spans with named fields.
///
/// # Errors
/// Fails if an index is out of range or the expanded strings exceed the budget.
pub(super) fn resolve_strings<'a>(
    body: &ValueTree<'a>,
    elements: &mut ElementCounter,
) -> Result<Vec<ValueTree<'a>>, FormatError> {
    let [texts, lists] = body.elements() else {
        return Err(FormatError::new(
            "expected an array of a string table and traces",
        ));
    };

    let mut text = |index: &ValueTree<'a>| {
        let found = usize::try_from(index.uint()).ok();
        let found = found.and_then(|index| texts.elements().get(index));
        let found = found.ok_or_else(|| FormatError::new("string table index is out of range"))?;
        elements.count_copy(found.text().len())?;
        Ok::<_, FormatError>(found.clone())
    };

    let mut span = |span: &ValueTree<'a>| {
        let fields = ORDER.into_iter().zip(span.elements());
        let fields = fields.map(|(name, value)| {
            let value = match name {
                "service" | "name" | "resource" | "type" => text(value)?,
                "meta" => {
                    let pairs = value.members().iter();
                    let pairs = pairs.map(|(name, value)| Ok((text(name)?, text(value)?)));
                    ValueTree::Map(pairs.collect::<Result<_, FormatError>>()?)
                }
                "metrics" => {
                    let pairs = value.members().iter();
                    let pairs = pairs.map(|(name, value)| Ok((text(name)?, value.clone())));
                    ValueTree::Map(pairs.collect::<Result<_, FormatError>>()?)
                }
                _ => value.clone(),
            };
            Ok((ValueTree::Text(name.into()), value))
        });
        Ok(ValueTree::Map(fields.collect::<Result<_, FormatError>>()?))
    };

    let lists = lists.elements().iter().map(|list| {
        let spans = list.elements().iter().map(&mut span);
        Ok(ValueTree::List(spans.collect::<Result<_, FormatError>>()?))
    });
    lists.collect()
}
