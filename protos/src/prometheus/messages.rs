//! Decoded Prometheus messages, mainly for tests.
//!
//! They are wire-compatible with `prometheus.WriteRequest` (remote write 1.0),
//! `io.prometheus.write.v2.Request` (2.0-rc.4) and `io.prometheus.client.MetricFamily`, but some
//! names differ and unused fields are omitted.

/// Remote write 1.0 plus the fields that only 2.0 has. This is Corten's internal format; 1.0
/// receivers ignore the extra fields.
pub mod v1 {
    /// `prometheus.WriteRequest`.
    #[derive(Clone, PartialEq, prost::Message)]
    pub struct WriteRequest {
        /// Series with their samples.
        #[prost(message, repeated, tag = "1")]
        pub timeseries: Vec<TimeSeries>,
        /// Metric metadata.
        #[prost(message, repeated, tag = "3")]
        pub metadata: Vec<MetricMetadata>,
    }

    /// A series and some of its samples.
    #[derive(Clone, PartialEq, prost::Message)]
    pub struct TimeSeries {
        /// Labels sorted by name.
        #[prost(message, repeated, tag = "1")]
        pub labels: Vec<Label>,
        /// Float samples.
        #[prost(message, repeated, tag = "2")]
        pub samples: Vec<Sample>,
        /// Exemplars.
        #[prost(message, repeated, tag = "3")]
        pub exemplars: Vec<Exemplar>,
        /// Native histogram samples.
        #[prost(message, repeated, tag = "4")]
        pub histograms: Vec<super::Histogram>,
    }

    /// A label.
    #[derive(Clone, PartialEq, Eq, prost::Message)]
    pub struct Label {
        /// The name.
        #[prost(string, tag = "1")]
        pub name: String,
        /// The value.
        #[prost(string, tag = "2")]
        pub value: String,
    }

    /// A float sample.
    #[derive(Clone, Copy, PartialEq, prost::Message)]
    pub struct Sample {
        /// The value.
        #[prost(double, tag = "1")]
        pub value: f64,
        /// Unix milliseconds.
        #[prost(int64, tag = "2")]
        pub timestamp: i64,
        /// Start timestamp in Unix milliseconds, or 0 if unknown. Not part of 1.0.
        #[prost(int64, tag = "3")]
        pub start_timestamp: i64,
    }

    /// An exemplar.
    #[derive(Clone, PartialEq, prost::Message)]
    pub struct Exemplar {
        /// Labels, such as a trace ID.
        #[prost(message, repeated, tag = "1")]
        pub labels: Vec<Label>,
        /// The value.
        #[prost(double, tag = "2")]
        pub value: f64,
        /// Unix milliseconds.
        #[prost(int64, tag = "3")]
        pub timestamp: i64,
    }

    /// The metadata of a metric family.
    #[derive(Clone, PartialEq, Eq, prost::Message)]
    pub struct MetricMetadata {
        /// The number of a [`MetricKind`](crate::prometheus::MetricKind).
        #[prost(int32, tag = "1")]
        pub kind: i32,
        /// The family's name.
        #[prost(string, tag = "2")]
        pub metric_family_name: String,
        /// Its HELP text.
        #[prost(string, tag = "4")]
        pub help: String,
        /// Its unit.
        #[prost(string, tag = "5")]
        pub unit: String,
    }
}

/// Remote write 2.0.
pub mod v2 {
    /// `io.prometheus.write.v2.Request`.
    #[derive(Clone, PartialEq, prost::Message)]
    pub struct Request {
        /// The symbol table. The first entry is the empty string.
        #[prost(string, repeated, tag = "4")]
        pub symbols: Vec<String>,
        /// Series with their samples.
        #[prost(message, repeated, tag = "5")]
        pub timeseries: Vec<TimeSeries>,
    }

    /// A series and some of its samples.
    #[derive(Clone, PartialEq, prost::Message)]
    pub struct TimeSeries {
        /// Symbol references, alternating names and values.
        #[prost(uint32, repeated, tag = "1")]
        pub labels_refs: Vec<u32>,
        /// Float samples.
        #[prost(message, repeated, tag = "2")]
        pub samples: Vec<super::v1::Sample>,
        /// Native histogram samples.
        #[prost(message, repeated, tag = "3")]
        pub histograms: Vec<super::Histogram>,
        /// Exemplars.
        #[prost(message, repeated, tag = "4")]
        pub exemplars: Vec<Exemplar>,
        /// Metric metadata.
        #[prost(message, optional, tag = "5")]
        pub metadata: Option<Metadata>,
    }

    /// An exemplar.
    #[derive(Clone, PartialEq, prost::Message)]
    pub struct Exemplar {
        /// Symbol references, alternating names and values.
        #[prost(uint32, repeated, tag = "1")]
        pub labels_refs: Vec<u32>,
        /// The value.
        #[prost(double, tag = "2")]
        pub value: f64,
        /// Unix milliseconds.
        #[prost(int64, tag = "3")]
        pub timestamp: i64,
    }

    /// The metadata of a series.
    #[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
    pub struct Metadata {
        /// The number of a [`MetricKind`](crate::prometheus::MetricKind).
        #[prost(int32, tag = "1")]
        pub kind: i32,
        /// Symbol reference of the HELP text.
        #[prost(uint32, tag = "3")]
        pub help_ref: u32,
        /// Symbol reference of the unit.
        #[prost(uint32, tag = "4")]
        pub unit_ref: u32,
    }
}

/// A native histogram, the same in both versions of remote write.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Histogram {
    /// Number of observations.
    #[prost(oneof = "Count", tags = "1, 2")]
    pub count: Option<Count>,
    /// The sum of all observations.
    #[prost(double, tag = "3")]
    pub sum: f64,
    /// -4 to 8 for exponential buckets, -53 for custom ones.
    #[prost(sint32, tag = "4")]
    pub schema: i32,
    /// Width of the zero bucket.
    #[prost(double, tag = "5")]
    pub zero_threshold: f64,
    /// Observations in the zero bucket.
    #[prost(oneof = "ZeroCount", tags = "6, 7")]
    pub zero_count: Option<ZeroCount>,
    /// Spans of the negative buckets.
    #[prost(message, repeated, tag = "8")]
    pub negative_spans: Vec<BucketSpan>,
    /// Delta-encoded integer counts.
    #[prost(sint64, repeated, tag = "9")]
    pub negative_deltas: Vec<i64>,
    /// Float counts.
    #[prost(double, repeated, tag = "10")]
    pub negative_counts: Vec<f64>,
    /// Spans of the positive buckets.
    #[prost(message, repeated, tag = "11")]
    pub positive_spans: Vec<BucketSpan>,
    /// Delta-encoded integer counts.
    #[prost(sint64, repeated, tag = "12")]
    pub positive_deltas: Vec<i64>,
    /// Float counts.
    #[prost(double, repeated, tag = "13")]
    pub positive_counts: Vec<f64>,
    /// Counter reset hint: 0 unknown, 1 yes, 2 no, 3 gauge.
    #[prost(int32, tag = "14")]
    pub reset_hint: i32,
    /// Unix milliseconds.
    #[prost(int64, tag = "15")]
    pub timestamp: i64,
    /// Upper bounds of custom buckets.
    #[prost(double, repeated, tag = "16")]
    pub custom_values: Vec<f64>,
    /// Start timestamp in Unix milliseconds, or 0 if unknown. Not part of 1.0.
    #[prost(int64, tag = "17")]
    pub start_timestamp: i64,
}

/// Number of observations.
#[derive(Clone, Copy, PartialEq, prost::Oneof)]
pub enum Count {
    /// An integer count.
    #[prost(uint64, tag = "1")]
    Int(u64),
    /// A float count.
    #[prost(double, tag = "2")]
    Float(f64),
}

/// Number of observations in the zero bucket.
#[derive(Clone, Copy, PartialEq, prost::Oneof)]
pub enum ZeroCount {
    /// An integer count.
    #[prost(uint64, tag = "6")]
    Int(u64),
    /// A float count.
    #[prost(double, tag = "7")]
    Float(f64),
}

/// A run of consecutive buckets.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct BucketSpan {
    /// Gap to the previous span, or the start index for the first.
    #[prost(sint32, tag = "1")]
    pub offset: i32,
    /// Number of buckets.
    #[prost(uint32, tag = "2")]
    pub length: u32,
}

/// The protobuf exposition format.
pub mod client {
    pub use super::BucketSpan;
    pub use super::v1::Label as LabelPair;

    /// `io.prometheus.client.MetricFamily`.
    #[derive(Clone, PartialEq, prost::Message)]
    pub struct MetricFamily {
        /// The family's name.
        #[prost(string, tag = "1")]
        pub name: String,
        /// Its HELP text.
        #[prost(string, tag = "2")]
        pub help: String,
        /// 0 counter, 1 gauge, 2 summary, 3 untyped, 4 histogram, 5 gauge histogram.
        #[prost(int32, optional, tag = "3")]
        pub kind: Option<i32>,
        /// Its metrics.
        #[prost(message, repeated, tag = "4")]
        pub metric: Vec<Metric>,
        /// Its unit.
        #[prost(string, tag = "5")]
        pub unit: String,
    }

    /// One metric of a family.
    #[derive(Clone, PartialEq, prost::Message)]
    pub struct Metric {
        /// Labels in any order.
        #[prost(message, repeated, tag = "1")]
        pub label: Vec<LabelPair>,
        /// Set for a gauge.
        #[prost(message, optional, tag = "2")]
        pub gauge: Option<Number>,
        /// Set for a counter.
        #[prost(message, optional, tag = "3")]
        pub counter: Option<Counter>,
        /// Set for a summary.
        #[prost(message, optional, tag = "4")]
        pub summary: Option<Summary>,
        /// Set for an untyped metric.
        #[prost(message, optional, tag = "5")]
        pub untyped: Option<Number>,
        /// Set for a histogram.
        #[prost(message, optional, tag = "7")]
        pub histogram: Option<Histogram>,
        /// Unix milliseconds, or 0 to use the scrape time.
        #[prost(int64, tag = "6")]
        pub timestamp_ms: i64,
    }

    /// `Gauge` and `Untyped`.
    #[derive(Clone, Copy, PartialEq, prost::Message)]
    pub struct Number {
        /// The value.
        #[prost(double, tag = "1")]
        pub value: f64,
    }

    /// A counter.
    #[derive(Clone, PartialEq, prost::Message)]
    pub struct Counter {
        /// The value.
        #[prost(double, tag = "1")]
        pub value: f64,
        /// An exemplar.
        #[prost(message, optional, tag = "2")]
        pub exemplar: Option<Exemplar>,
        /// The start timestamp.
        #[prost(message, optional, tag = "3")]
        pub start_timestamp: Option<Timestamp>,
    }

    /// A summary.
    #[derive(Clone, PartialEq, prost::Message)]
    pub struct Summary {
        /// Number of observations.
        #[prost(uint64, tag = "1")]
        pub sample_count: u64,
        /// Sum of the observations.
        #[prost(double, tag = "2")]
        pub sample_sum: f64,
        /// The quantiles.
        #[prost(message, repeated, tag = "3")]
        pub quantile: Vec<Quantile>,
        /// The start timestamp.
        #[prost(message, optional, tag = "4")]
        pub start_timestamp: Option<Timestamp>,
    }

    /// A quantile.
    #[derive(Clone, Copy, PartialEq, prost::Message)]
    pub struct Quantile {
        /// The quantile, from 0 to 1.
        #[prost(double, tag = "1")]
        pub quantile: f64,
        /// The value.
        #[prost(double, tag = "2")]
        pub value: f64,
    }

    /// A classic histogram, a native one, or both.
    #[derive(Clone, PartialEq, prost::Message)]
    pub struct Histogram {
        /// Number of observations.
        #[prost(uint64, tag = "1")]
        pub sample_count: u64,
        /// Sum of the observations.
        #[prost(double, tag = "2")]
        pub sample_sum: f64,
        /// Classic buckets sorted by bound.
        #[prost(message, repeated, tag = "3")]
        pub bucket: Vec<Bucket>,
        /// Float count, which takes precedence if above 0.
        #[prost(double, tag = "4")]
        pub sample_count_float: f64,
        /// As in [`super::Histogram`].
        #[prost(sint32, tag = "5")]
        pub schema: i32,
        /// Width of the zero bucket.
        #[prost(double, tag = "6")]
        pub zero_threshold: f64,
        /// Observations in the zero bucket.
        #[prost(uint64, tag = "7")]
        pub zero_count: u64,
        /// Float zero count, which takes precedence if above 0.
        #[prost(double, tag = "8")]
        pub zero_count_float: f64,
        /// As in [`super::Histogram`].
        #[prost(message, repeated, tag = "9")]
        pub negative_span: Vec<BucketSpan>,
        /// As in [`super::Histogram`].
        #[prost(sint64, repeated, tag = "10")]
        pub negative_delta: Vec<i64>,
        /// As in [`super::Histogram`].
        #[prost(double, repeated, tag = "11")]
        pub negative_count: Vec<f64>,
        /// As in [`super::Histogram`].
        #[prost(message, repeated, tag = "12")]
        pub positive_span: Vec<BucketSpan>,
        /// As in [`super::Histogram`].
        #[prost(sint64, repeated, tag = "13")]
        pub positive_delta: Vec<i64>,
        /// As in [`super::Histogram`].
        #[prost(double, repeated, tag = "14")]
        pub positive_count: Vec<f64>,
        /// The start timestamp.
        #[prost(message, optional, tag = "15")]
        pub start_timestamp: Option<Timestamp>,
        /// Exemplars of the native histogram.
        #[prost(message, repeated, tag = "16")]
        pub exemplars: Vec<Exemplar>,
    }

    /// A bucket of a classic histogram.
    #[derive(Clone, PartialEq, prost::Message)]
    pub struct Bucket {
        /// Cumulative count.
        #[prost(uint64, tag = "1")]
        pub cumulative_count: u64,
        /// Inclusive upper bound.
        #[prost(double, tag = "2")]
        pub upper_bound: f64,
        /// An exemplar.
        #[prost(message, optional, tag = "3")]
        pub exemplar: Option<Exemplar>,
        /// Float count, which takes precedence if above 0.
        #[prost(double, tag = "4")]
        pub cumulative_count_float: f64,
    }

    /// An exemplar.
    #[derive(Clone, PartialEq, prost::Message)]
    pub struct Exemplar {
        /// Labels, such as a trace ID.
        #[prost(message, repeated, tag = "1")]
        pub label: Vec<LabelPair>,
        /// The value.
        #[prost(double, tag = "2")]
        pub value: f64,
        /// The timestamp.
        #[prost(message, optional, tag = "3")]
        pub timestamp: Option<Timestamp>,
    }

    /// `google.protobuf.Timestamp`.
    #[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
    pub struct Timestamp {
        /// Seconds since the Unix epoch.
        #[prost(int64, tag = "1")]
        pub seconds: i64,
        /// Nanoseconds within the second.
        #[prost(int32, tag = "2")]
        pub nanos: i32,
    }
}
