use opentelemetry_proto::tonic::{
    common::v1::{InstrumentationScope, KeyValue, any_value::Value},
    metrics::v1::{
        Gauge, Histogram, HistogramDataPoint, Metric, NumberDataPoint, Sum, Summary,
        SummaryDataPoint, metric::Data, number_data_point::Value as Number,
        summary_data_point::ValueAtQuantile,
    },
    resource::v1::Resource,
};
use proptest::{collection::vec, option, prelude::*, sample::select, test_runner::RngSeed};

use super::*;
use crate::{
    lenient,
    otlp::{ExportMetricsServiceRequest, Message as _},
    translate::{RequestBuilder, attribute},
};

const NOW: u64 = 7;

fn convert_lines(lines: &str) -> Result<Vec<String>, FormatError> {
    let times = Times {
        unit: 1_000,
        now: NOW,
        date: |text| (text == "then").then_some(3),
    };
    let (body, _) = to_otlp(lines.as_bytes(), times, &Budget::default())?;
    let request = ExportMetricsServiceRequest::decode(&*body).unwrap();
    let mut rendered = Vec::new();
    let show = |attributes: &[KeyValue]| {
        let pairs = attributes.iter().map(|found| {
            let Some(Value::StringValue(text)) = found.value.clone().unwrap().value else {
                panic!("expected a string");
            };
            format!("{}={text}", found.key)
        });
        pairs.collect::<Vec<_>>().join(",")
    };

    for resource in request.resource_metrics {
        let context = show(&resource.resource.unwrap().attributes);
        for metric in resource
            .scope_metrics
            .into_iter()
            .flat_map(|scope| scope.metrics)
        {
            let (attributes, rest) = match metric.data.unwrap() {
                Data::Gauge(Gauge { data_points }) => {
                    let point = &data_points[0];
                    let value = point.value.unwrap();
                    (
                        point.attributes.clone(),
                        format!("{value:?}@{}", point.time_unix_nano),
                    )
                }
                Data::Sum(sum) => {
                    let point = &sum.data_points[0];
                    let start = point.start_time_unix_nano;
                    let value = point.value.unwrap();
                    let rest = format!(
                        "sum {value:?} since {start} {}",
                        sum.aggregation_temporality
                    );
                    (point.attributes.clone(), rest)
                }
                Data::Histogram(histogram) => {
                    let point = &histogram.data_points[0];
                    let bounds = &point.explicit_bounds;
                    let counts = &point.bucket_counts;
                    let rest = format!("{bounds:?} {counts:?} {} {:?}", point.count, point.sum);
                    (point.attributes.clone(), rest)
                }
                Data::Summary(summary) => {
                    let point = &summary.data_points[0];
                    let values = point.quantile_values.iter();
                    let values: Vec<_> =
                        values.map(|point| (point.quantile, point.value)).collect();
                    let rest = format!("{values:?} {} {}", point.count, point.sum);
                    (point.attributes.clone(), rest)
                }
                other => panic!("{other:?}"),
            };
            rendered.push(format!(
                "{context}|{}{{{}}} {rest}",
                metric.name,
                show(&attributes)
            ));
        }
    }
    Ok(rendered)
}

#[test]
fn fields_become_gauges() {
    let lines = "# comment\n\ncpu\\ all,host.name=h,a\\=b=c\\,d usage=1.5,n=3i,text=\"a \\\" b,\nc\",ok=t 12\r\n\
                 mem count=5i,free=2u\n";
    assert_eq!(
        convert_lines(lines).unwrap(),
        [
            "host.name=h|cpu all_usage{a=b=c,d} AsDouble(1.5)@12000",
            "host.name=h|cpu all_n{a=b=c,d} AsInt(3)@12000",
            "|mem_count{} AsInt(5)@7",
            "|mem_free{} AsInt(2)@7",
        ]
    );
}

#[test]
fn prometheus_metrics_regain_their_types() {
    let one = "cache,engine=0 gauge=23.9\nrequests,temporality=delta counter=3,start_time=\"then\"\n\
               took 0.05=24054,0.1=33444,0.2=100392,0.5=129389,1=133988,count=144320,sum=53423\n\
               rpc 0.01=3102,0.05=3272,0.5=4773,0.9=9001,0.99=76656,count=2693,sum=17560473";
    let histogram =
        "[0.05, 0.1, 0.2, 0.5, 1.0] [24054, 9390, 66948, 28997, 4599, 10332] 144320 Some(53423.0)";
    let summary = "[(0.01, 3102.0), (0.05, 3272.0), (0.5, 4773.0), (0.9, 9001.0), (0.99, 76656.0)] 2693 17560473";
    assert_eq!(
        convert_lines(one).unwrap(),
        [
            "|cache{engine=0} AsDouble(23.9)@7",
            "|requests{} sum AsDouble(3.0) since 3 1",
            &format!("|took{{}} {histogram}"),
            &format!("|rpc{{}} {summary}"),
        ]
    );
    let two = "prometheus,code=200 took_count=144320,took_sum=53423\n\
               prometheus,code=200,le=0.05 took_bucket=24054\nprometheus,code=200,le=0.1 took_bucket=33444\n\
               prometheus,code=200,le=0.2 took_bucket=100392\nprometheus,code=200,le=0.5 took_bucket=129389\n\
               prometheus,code=200,le=1 took_bucket=133988\nprometheus,code=200,le=+Inf took_bucket=144320\n\
               prometheus,quantile=0.5 rpc=4.5\nprometheus rpc_count=2,rpc_sum=9\nprometheus,code=200 age=2";
    assert_eq!(
        convert_lines(two).unwrap(),
        [
            "|age{code=200} AsDouble(2.0)@7",
            &format!("|took{{code=200}} {histogram}"),
            "|rpc{} [(0.5, 4.5)] 2 9",
        ]
    );
}

#[test]
fn malformed_line_does_not_affect_others() {
    let lines = b"a b=1\nc d=\"open\ne\nf g=2";
    let times = Times {
        unit: 1,
        now: NOW,
        date: |_| None,
    };
    let (_, error) = to_otlp(lines, times, &Budget::default()).unwrap();
    assert_eq!(error.unwrap().to_string(), "line 2: a field has no value");
    let read = convert_lines(str::from_utf8(lines).unwrap()).unwrap();
    assert_eq!(read, ["|a_b{} AsDouble(1.0)@7", "|f_g{} AsDouble(2.0)@7"]);
    let budget = Budget {
        elements: 1,
        ..Budget::default()
    };
    assert!(to_otlp(b"a b=1\na b=1", times, &budget).is_err());
}

#[test]
fn errors_name_the_line() {
    for (lines, expected) in [
        ("\nc", "line 2: a field is not a key=value pair"),
        (",a=b c=1", "line 1: the measurement has no name"),
        ("a,b c=1", "line 1: a tag is not a key=value pair"),
        ("a b=", "line 1: a field has no value"),
        ("a b=\"open", "line 1: a field has no value"),
        ("a b=x", "line 1: a field has no value"),
        ("a b=1 now", "line 1: the timestamp is not a number"),
        ("a b=1 2 3", "line 1: unexpected data after"),
    ] {
        let error = convert_lines(lines).unwrap_err().to_string();
        assert!(error.starts_with(expected), "{lines}: {error}");
    }
    assert_eq!(unit("n"), Some(1));
    assert_eq!(unit("d"), None);
}

#[test]
fn metric_type_does_not_depend_on_values() {
    let lines = "d 0.5=0,0.9=0,count=0,sum=0\nd 0.5=3,0.9=8,count=100,sum=400\nt,metric_type=timing count=2,sum=3";
    assert_eq!(
        convert_lines(lines).unwrap(),
        [
            "|t_count{metric_type=timing} AsDouble(2.0)@7",
            "|t_sum{metric_type=timing} AsDouble(3.0)@7",
            "|d{} [(0.5, 0.0), (0.9, 0.0)] 0 0",
            "|d{} [(0.5, 3.0), (0.9, 8.0)] 100 400",
        ]
    );
}

const SECONDS: Times = Times {
    unit: lenient::SECOND,
    now: NOW,
    date: |_| None,
};

#[test]
fn only_malformed_lines_are_dropped() {
    let lines = b"a,city=K\xf6ln b=1\nbad\nworse\nc d=1 1767225600000";
    let translated = translate(lines, SECONDS, &Budget::default()).unwrap();
    assert_eq!(
        crate::count_items(crate::Signal::Metrics, &translated.body),
        2
    );
    assert_eq!(translated.dropped, 2);
}

#[test]
fn repeated_tags_count_against_the_memory_limit() {
    let line = format!("a,t={} {}", "x".repeat(1000), ["f=1"; 200].join(","));
    let budget = Budget {
        heap: 64 << 10,
        ..Budget::default()
    };
    assert!(
        translate(line.as_bytes(), SECONDS, &budget)
            .unwrap_err()
            .is_memory_limit()
    );
}

/// The fields of a generated line.
#[derive(Clone, Debug)]
enum LineFields {
    Numbers(Vec<(String, Number)>),
    Counter(Number),
    Histogram,
    Summary,
    Malformed,
}

#[derive(Clone, Debug)]
struct GeneratedLine {
    measurement: String,
    tags: Vec<(&'static str, String)>,
    fields: LineFields,
    time: Option<u64>,
}

fn generated_line() -> impl Strategy<Value = GeneratedLine> {
    let number = || {
        let doubles = select(vec![0.0, -0.0, 1.5, 1e300]);
        prop_oneof![
            any::<i64>().prop_map(Number::AsInt),
            doubles.prop_map(Number::AsDouble)
        ]
    };
    let keys = select(vec![
        "a",
        "b c",
        "d.e=",
        "le",
        "host",
        "host.name",
        "faas.id",
        "faas.other",
        "temporality",
        "otel.library.name",
        "otel.library.version",
    ]);
    let tags = vec((keys, "delta|[xé, =]{0,2}|x{100,130}"), 0..5);
    let fields = prop_oneof![
        vec(("[fé, =]{1,3}", number()), 1..5).prop_map(LineFields::Numbers),
        number().prop_map(LineFields::Counter),
        select(vec![
            LineFields::Histogram,
            LineFields::Summary,
            LineFields::Malformed
        ]),
    ];
    let parts = (
        "m[é, =]{0,2}|m{120,130}",
        tags,
        fields,
        option::of(0..3_u64),
    );
    parts.prop_map(|(measurement, tags, fields, time)| GeneratedLine {
        measurement,
        tags,
        fields,
        time,
    })
}

impl GeneratedLine {
    fn text(&self) -> String {
        let escape = |name: &str| {
            name.replace(',', "\\,")
                .replace(' ', "\\ ")
                .replace('=', "\\=")
        };
        let field = |name: &str, number: &Number| match number {
            Number::AsInt(number) => format!("{}={number}i", escape(name)),
            Number::AsDouble(number) => format!("{}={number:?}", escape(name)),
        };
        let fields = match &self.fields {
            LineFields::Numbers(numbers) => {
                let fields = numbers.iter().map(|(name, number)| field(name, number));
                fields.collect::<Vec<_>>().join(",") + ",ok=true"
            }
            LineFields::Counter(number) => field("counter", number) + ",start_time=\"then\"",
            LineFields::Histogram => "5=1,count=3,sum=4".to_owned(),
            LineFields::Summary => "0.5=1,count=3,sum=4".to_owned(),
            LineFields::Malformed => "left=1,over".to_owned(),
        };
        let mut text = escape(&self.measurement);
        for (key, value) in &self.tags {
            text += &format!(",{}={}", escape(key), escape(value));
        }
        let time = self.time.map(|time| time.to_string()).unwrap_or_default();
        format!("{text} {fields} {time}\n")
    }

    fn metrics(&self) -> (Resource, InstrumentationScope, Vec<Metric>) {
        let mut resource = Resource::default();
        let mut scope = InstrumentationScope::default();
        let mut attributes = Vec::new();
        let mut aggregation_temporality = 2;
        for (key, value) in &self.tags {
            let pair = attribute((*key).to_owned(), Value::StringValue(value.clone()));
            match *key {
                "otel.library.name" => scope.name.clone_from(value),
                "otel.library.version" => scope.version.clone_from(value),
                "temporality" if value == "delta" => aggregation_temporality = 1,
                "host.name" | "faas.id" => resource.attributes.push(pair),
                _ => attributes.push(pair),
            }
        }

        let time_unix_nano = self.time.unwrap_or(NOW);
        let points = |number: &Number, start_time_unix_nano| {
            vec![NumberDataPoint {
                attributes: attributes.clone(),
                start_time_unix_nano,
                time_unix_nano,
                value: Some(*number),
                ..NumberDataPoint::default()
            }]
        };
        let metric = |suffix: &str, data| Metric {
            name: format!("{}{suffix}", self.measurement),
            data: Some(data),
            ..Metric::default()
        };
        let data = match &self.fields {
            LineFields::Malformed => return (resource, scope, Vec::new()),
            LineFields::Numbers(numbers) => {
                let gauges = numbers.iter().map(|(name, number)| {
                    let data_points = points(number, 0);
                    metric(&format!("_{name}"), Data::Gauge(Gauge { data_points }))
                });
                return (resource, scope, gauges.collect());
            }
            LineFields::Counter(number) => Data::Sum(Sum {
                data_points: points(number, 3),
                aggregation_temporality,
                is_monotonic: true,
            }),
            LineFields::Histogram => Data::Histogram(Histogram {
                data_points: vec![HistogramDataPoint {
                    attributes,
                    time_unix_nano,
                    count: 3,
                    sum: Some(4.0),
                    bucket_counts: vec![1, 2],
                    explicit_bounds: vec![5.0],
                    ..HistogramDataPoint::default()
                }],
                aggregation_temporality,
            }),
            LineFields::Summary => Data::Summary(Summary {
                data_points: vec![SummaryDataPoint {
                    attributes,
                    time_unix_nano,
                    count: 3,
                    sum: 4.0,
                    quantile_values: vec![ValueAtQuantile {
                        quantile: 0.5,
                        value: 1.0,
                    }],
                    ..SummaryDataPoint::default()
                }],
            }),
        };
        (resource, scope, vec![metric("", data)])
    }
}

/// Builds the request from `prost` messages. Returns `None` if no line is valid.
fn reference_request(lines: &[GeneratedLine]) -> Option<Vec<u8>> {
    let mut request = RequestBuilder::new(&Budget::default());
    let mut items = Vec::new();
    for (resource, scope, metrics) in lines.iter().map(GeneratedLine::metrics) {
        for metric in metrics {
            items.push((request.group(&resource, &scope).unwrap(), metric));
        }
    }
    // Distributions come last, because later lines may add to them.
    items.sort_by_key(|(_, metric)| {
        matches!(metric.data, Some(Data::Histogram(_) | Data::Summary(_)))
    });
    for (scope, metric) in &items {
        request.push(*scope, metric).unwrap();
    }
    (!items.is_empty()).then(|| request.finish())
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn request_equals_one_built_from_messages(lines in vec(generated_line(), 1..8)) {
        let text: String = lines.iter().map(GeneratedLine::text).collect();
        let times = Times { unit: 1, now: NOW, date: |_| Some(3) };
        let translated = translate(text.as_bytes(), times, &Budget::default());
        prop_assert_eq!(translated.ok().map(|it| it.body), reference_request(&lines));
    }
}
