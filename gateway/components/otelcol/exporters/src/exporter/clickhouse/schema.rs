//! The names and definitions of the tables.

use std::time::Duration;

/// The number of recent inserts among which a table recognises a retry.
const DEDUPLICATION_WINDOW: u32 = 1000;

/// The database and its tables.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(super) struct SchemaArguments {
    /// The database of the tables.
    #[attr(default = "default")]
    database: String,
    /// The table for log records.
    #[attr(default = "otel_logs")]
    logs_table_name: String,
    /// The table for spans.
    #[attr(default = "otel_traces")]
    traces_table_name: String,
    /// The prefix of the tables for data points, which end in `_gauge`, `_sum`, `_histogram`,
    /// `_exponential_histogram` and `_summary`.
    #[attr(default = "otel_metrics")]
    metrics_table_name: String,
    /// The cluster on which the database and tables are created.
    #[attr(default)]
    pub(super) cluster_name: String,
    /// The engine of new tables, with its parameters.
    #[attr(default = "MergeTree()")]
    table_engine: String,
    /// How long new tables keep rows; `"0s"` is unlimited.
    #[attr(default = "0s")]
    ttl: Duration,
    /// Other names for the tables of data points.
    #[block(default)]
    metrics_tables: MetricTableNames,
}

/// Names that override `metrics_table_name`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
struct MetricTableNames {
    /// The table for gauges.
    #[attr]
    gauge: Option<String>,
    /// The table for sums.
    #[attr]
    sum: Option<String>,
    /// The table for histograms.
    #[attr]
    histogram: Option<String>,
    /// The table for exponential histograms.
    #[attr]
    exponential_histogram: Option<String>,
    /// The table for summaries.
    #[attr]
    summary: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum SignalTable {
    Logs,
    Traces,
    Gauge,
    Sum,
    Histogram,
    ExponentialHistogram,
    Summary,
}

/// Types, each with the names of its columns.
type ColumnGroups = &'static [(&'static str, &'static str)];

const TIME: &str = "DateTime64(9)";
const NAME: &str = "LowCardinality(String)";
const MAP: &str = "Map(LowCardinality(String), String)";
const MAPS: &str = "Array(Map(LowCardinality(String), String))";

const ORIGIN: ColumnGroups = &[
    (NAME, "ServiceName"),
    (MAP, "ResourceAttributes"),
    ("String", "ScopeName ScopeVersion"),
];
const SCOPE: ColumnGroups = &[
    (MAP, "ScopeAttributes"),
    ("String", "ResourceSchemaUrl ScopeSchemaUrl"),
];
const LOG: ColumnGroups = &[
    (TIME, "Timestamp"),
    ("DateTime DEFAULT toDateTime(Timestamp)", "TimestampTime"),
    ("String", "TraceId SpanId Body EventName"),
    ("UInt8", "TraceFlags SeverityNumber"),
    (NAME, "SeverityText"),
    (MAP, "LogAttributes"),
];
const SPAN: ColumnGroups = &[
    (TIME, "Timestamp"),
    (
        "String",
        "TraceId SpanId ParentSpanId TraceState StatusMessage",
    ),
    (NAME, "SpanName SpanKind StatusCode"),
    (MAP, "SpanAttributes"),
    ("UInt64", "Duration"),
    ("Array(DateTime64(9))", "Events.Timestamp"),
    (
        "Array(String)",
        "Events.Name Links.TraceId Links.SpanId Links.TraceState",
    ),
    (MAPS, "Events.Attributes Links.Attributes"),
];
const POINT: ColumnGroups = &[
    (TIME, "TimeUnix StartTimeUnix"),
    ("String", "MetricName MetricDescription MetricUnit"),
    (MAP, "Attributes"),
    ("UInt32", "Flags ScopeDroppedAttrCount"),
];
const EXEMPLARS: ColumnGroups = &[
    (MAPS, "Exemplars.FilteredAttributes"),
    ("Array(DateTime64(9))", "Exemplars.TimeUnix"),
    ("Array(Float64)", "Exemplars.Value"),
    ("Array(String)", "Exemplars.SpanId Exemplars.TraceId"),
];
const GAUGE: ColumnGroups = &[("Float64", "Value")];
const SUM: ColumnGroups = &[("Int32", "AggregationTemporality"), ("Bool", "IsMonotonic")];
const HISTOGRAM: ColumnGroups = &[
    ("UInt64", "Count"),
    ("Float64", "Sum Min Max"),
    ("Int32", "AggregationTemporality"),
];
const EXPLICIT: ColumnGroups = &[
    ("Array(UInt64)", "BucketCounts"),
    ("Array(Float64)", "ExplicitBounds"),
];
const EXPONENTIAL: ColumnGroups = &[
    ("Int32", "Scale PositiveOffset NegativeOffset"),
    ("UInt64", "ZeroCount"),
    ("Array(UInt64)", "PositiveBucketCounts NegativeBucketCounts"),
];
const SUMMARY: ColumnGroups = &[
    ("UInt64", "Count"),
    ("Float64", "Sum"),
    (
        "Array(Float64)",
        "ValueAtQuantiles.Quantile ValueAtQuantiles.Value",
    ),
];

impl SignalTable {
    pub(super) const ALL: [Self; 7] = [
        Self::Logs,
        Self::Traces,
        Self::Gauge,
        Self::Sum,
        Self::Histogram,
        Self::ExponentialHistogram,
        Self::Summary,
    ];

    /// The definitions of the columns and their indexes.
    fn columns(self) -> String {
        let groups: &[ColumnGroups] = match self {
            Self::Logs => &[LOG, SCOPE],
            Self::Traces => &[SPAN],
            Self::Gauge => &[POINT, GAUGE, EXEMPLARS, SCOPE],
            Self::Sum => &[POINT, GAUGE, SUM, EXEMPLARS, SCOPE],
            Self::Histogram => &[POINT, HISTOGRAM, EXPLICIT, EXEMPLARS, SCOPE],
            Self::ExponentialHistogram => &[POINT, HISTOGRAM, EXPONENTIAL, EXEMPLARS, SCOPE],
            Self::Summary => &[POINT, SUMMARY, SCOPE],
        };
        let mut definitions = Vec::new();
        for &(kind, names) in groups.iter().copied().flatten().chain(ORIGIN) {
            for name in names.split(' ') {
                definitions.push(format!("`{name}` {kind} CODEC(ZSTD)"));
                let indexed = match (kind, name) {
                    (MAP, _) => format!("mapValues({name})"),
                    (_, "TraceId") => name.to_owned(),
                    _ => continue,
                };
                definitions.push(format!(
                    "INDEX by_{name} {indexed} TYPE bloom_filter GRANULARITY 1"
                ));
            }
        }
        definitions.join(", ")
    }
}

impl SchemaArguments {
    /// The quoted name of a table, or of a related table with a suffix.
    pub(super) fn name(&self, table: SignalTable, suffix: &str) -> String {
        let names = &self.metrics_tables;
        let metrics = |name: &Option<String>, kind: &str| {
            name.clone()
                .unwrap_or_else(|| format!("{}_{kind}", self.metrics_table_name))
        };
        let name = match table {
            SignalTable::Logs => self.logs_table_name.clone(),
            SignalTable::Traces => self.traces_table_name.clone(),
            SignalTable::Gauge => metrics(&names.gauge, "gauge"),
            SignalTable::Sum => metrics(&names.sum, "sum"),
            SignalTable::Histogram => metrics(&names.histogram, "histogram"),
            SignalTable::ExponentialHistogram => {
                metrics(&names.exponential_histogram, "exponential_histogram")
            }
            SignalTable::Summary => metrics(&names.summary, "summary"),
        };
        format!(
            "{}.{}",
            quote_identifier(&self.database),
            quote_identifier(&(name + suffix))
        )
    }

    /// The statements that create a table unless it exists.
    pub(super) fn creation(&self, table: SignalTable) -> Vec<String> {
        let name = self.name(table, "");
        let mut statements = Vec::new();
        if self.database != "default" {
            statements.push(self.create("DATABASE", &quote_identifier(&self.database)));
        }
        let (key, time) = match table {
            SignalTable::Logs => ("ServiceName", "Timestamp"),
            SignalTable::Traces => ("ServiceName, SpanName", "Timestamp"),
            _ => (
                "ServiceName, MetricName, cityHash64(Attributes)",
                "TimeUnix",
            ),
        };
        statements.push(self.create_table(&name, &table.columns(), key, time));
        if table == SignalTable::Traces {
            // Grafana's data source looks up the time range of a trace here.
            let ranges = self.name(table, "_trace_id_ts");
            statements.push(self.create_table(
                &ranges,
                "TraceId String, Start DateTime, End DateTime",
                "TraceId",
                "Start",
            ));
            let view = self.create("MATERIALIZED VIEW", &self.name(table, "_trace_id_ts_mv"));
            statements.push(format!("{view} TO {ranges} AS SELECT TraceId, min(Timestamp) AS Start, max(Timestamp) AS End FROM {name} GROUP BY TraceId"));
        }
        statements
    }

    fn create(&self, kind: &str, name: &str) -> String {
        match self.cluster_name.as_str() {
            "" => format!("CREATE {kind} IF NOT EXISTS {name}"),
            cluster => format!(
                "CREATE {kind} IF NOT EXISTS {name} ON CLUSTER {}",
                quote_identifier(cluster)
            ),
        }
    }

    fn create_table(&self, name: &str, columns: &str, key: &str, time: &str) -> String {
        let create = self.create("TABLE", name);
        let engine = &self.table_engine;
        let ttl = match self.ttl.as_secs() {
            0 => String::new(),
            seconds => format!(" TTL toDateTime({time}) + INTERVAL {seconds} SECOND"),
        };
        let settings = format!(
            "ttl_only_drop_parts = {}, non_replicated_deduplication_window = {DEDUPLICATION_WINDOW}",
            u8::from(!ttl.is_empty())
        );
        format!(
            "{create} ({columns}) ENGINE = {engine} PARTITION BY toDate({time}) ORDER BY ({key}, {time}){ttl} SETTINGS {settings}"
        )
    }
}

fn quote_identifier(name: &str) -> String {
    format!("`{}`", name.replace('\\', "\\\\").replace('`', "\\`"))
}
