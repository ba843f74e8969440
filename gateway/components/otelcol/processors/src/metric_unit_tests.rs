//! Tests which configurations keep their sources from splitting metrics.

use std::sync::Arc;

use engine::{
    batch::{
        BatchContext, Consumer, MemoryBudget,
        MetricUnit::{self, Batch, Point, Resource},
        OtlpPayload, RefusalKind, Signal,
    },
    graph::{Component, ComponentContext, Fanout, MetricConsumers},
    services::Services,
    telemetry::LogHandle,
};
use protos::write::{bytes, nested};
use support::testing::decode;

use crate::{
    connector::count,
    processor::{filter, groupbyattrs, metric_start_time, metricstransform, transform},
};

const SUM: &str =
    r#"statements { metric = [`aggregate_on_attributes("sum", []) where metric.name == "a"`] }"#;

fn start<C: Component>(arguments: &str) -> ComponentContext {
    let services = Services::new(MemoryBudget::new(1 << 20), LogHandle::start());
    let ctx = ComponentContext::alone("otelcol.processor.test.a", services);
    let arguments = decode(&format!("{arguments}\noutput {{ }}")).unwrap();
    let component = Arc::new(C::build(arguments, ctx.clone()).unwrap());
    ctx.input().set_consumer(component.consumer());
    ctx
}

#[track_caller]
fn assert_unit<C: Component>(arguments: &str, expected: MetricUnit) {
    assert_eq!(
        start::<C>(arguments).input().metric_unit(),
        expected,
        "{arguments}"
    );
}

#[tokio::test]
async fn statements_that_read_other_points() {
    for (context, statement, unit) in [
        ("metric", r#"aggregate_on_attributes("max")"#, Resource),
        (
            "metric",
            r#"aggregate_on_attribute_value("sum", "a", ["b"], "c")"#,
            Resource,
        ),
        (
            "metric",
            r#"set(unit, "a") where Len(data_points) > 9"#,
            Resource,
        ),
        (
            "datapoint",
            r#"set(metric.name, attributes["a"])"#,
            Resource,
        ),
        (
            "metric",
            r#"set(resource.attributes["a"], 1) where name == "a""#,
            Resource,
        ),
        ("metric", r#"set(name, "aggregate_on_attributes")"#, Point),
        ("metric", "extract_sum_metric(true)", Point),
        ("datapoint", r#"set(attributes["a"], metric.name)"#, Point),
        (
            "datapoint",
            r#"set(metric.unit, "s") where metric.name == "a""#,
            Point,
        ),
    ] {
        let block = format!(
            "metric_statements {{\ncontext = {context:?}\nstatements = [`{statement}`]\n}}"
        );
        assert_unit::<transform::Component>(&block, unit);
    }
}

#[tokio::test]
async fn conditions_that_read_other_points() {
    for (condition, unit) in [
        (r#"HasAttrKeyOnDatapoint("a")"#, Resource),
        (r#"not HasAttrOnDatapoint("a", "b")"#, Resource),
        ("Len(metric.data_points) > 9", Resource),
        (r#"metric.name == "a""#, Point),
    ] {
        assert_unit::<filter::Component>(&format!("metrics {{ metric = [`{condition}`] }}"), unit);
    }
}

#[tokio::test]
async fn other_components_that_read_other_points() {
    for (action, more, unit) in [
        ("update", "", Point),
        ("combine", "", Resource),
        (
            "update",
            r#"experimental_match_labels = {a = "b"}"#,
            Resource,
        ),
        (
            "insert",
            r#"operation { action = "aggregate_labels" }"#,
            Resource,
        ),
    ] {
        let block =
            format!("transform {{\ninclude = `a`\nnew_name = `b`\naction = {action:?}\n{more}\n}}");
        assert_unit::<metricstransform::Component>(&block, unit);
    }

    assert_unit::<metric_start_time::Component>("", Point);
    assert_unit::<metric_start_time::Component>(r#"strategy = "start_time_metric""#, Batch);
    assert_unit::<count::Component>("", Batch);
}

#[tokio::test]
async fn source_follows_only_the_current_outputs_for_metrics() {
    let grouper = start::<groupbyattrs::Component>("");
    let sum = start::<transform::Component>(SUM);
    let source = Fanout::new([grouper.input()]);
    let connect = |signal| Fanout::new([sum.input()]).for_signal_of(&grouper, signal);

    let _traces = connect(Signal::Traces);
    assert_eq!(source.metric_consumers().unit(), Point);

    let metrics = connect(Signal::Metrics);
    assert_eq!(source.metric_consumers().unit(), Batch);
    assert_eq!(MetricConsumers::of_component(&grouper).unit(), Resource);
    let child = grouper.with_own_port(Some(Arc::new(Fanout::default())));
    assert_eq!(MetricConsumers::of_component(&child).unit(), Resource);

    drop(metrics);
    assert_eq!(source.metric_consumers().unit(), Point);
}

#[tokio::test]
async fn scrape_that_was_split_before_a_reload_is_not_combined() {
    let batch = engine::batch::Batch {
        context: BatchContext {
            is_partial_scrape: true,
            ..BatchContext::default()
        },
        payload: OtlpPayload::plain(protos::Signal::Metrics, 0, Vec::new().into()).into(),
    };
    let input = start::<transform::Component>(SUM).input();
    assert!(!input.consume(batch).await.unwrap_err().is_retryable());
}

#[tokio::test]
async fn metric_that_is_too_large_to_decode_is_refused() {
    const POINTS: usize = 50_000;
    let gauge = b"\x0a\x00".repeat(POINTS);
    let mut body = Vec::new();
    nested(&mut body, 1, |resource| {
        nested(resource, 2, |scope| {
            nested(scope, 2, |metric| bytes(metric, 5, &gauge))
        });
    });
    let batch = engine::batch::Batch {
        context: BatchContext::default(),
        payload: OtlpPayload::plain(protos::Signal::Metrics, POINTS as u64, body.into()).into(),
    };

    let condition = r#"metrics { metric = [`HasAttrKeyOnDatapoint("a")`] }"#;
    for ctx in [
        start::<transform::Component>(SUM),
        start::<filter::Component>(condition),
    ] {
        let refusal = ctx.input().consume(batch.clone()).await.unwrap_err();
        assert_eq!(refusal.kind, RefusalKind::TooLarge);
    }
}
