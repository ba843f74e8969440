//! The registry of this crate's components.

use engine::graph::{Definition, Stability, component};

use crate::{connector, processor};

/// One definition per component.
pub static TABLE: &[Definition] = &[
    Definition::component::<connector::count::Component>(
        "otelcol.connector.count",
        Stability::Experimental,
    )
    .runs_in_tests(),
    component::<connector::failover::Component>("otelcol.connector.failover").runs_in_tests(),
    component::<connector::forward::Component>("otelcol.connector.forward")
        .with_profiles()
        .runs_in_tests(),
    component::<connector::host_info::Component>("otelcol.connector.host_info").runs_in_tests(),
    component::<connector::routing::Component>("otelcol.connector.routing")
        .with_profiles()
        .runs_in_tests(),
    component::<connector::servicegraph::Component>("otelcol.connector.servicegraph")
        .runs_in_tests(),
    Definition::component::<connector::signaltometrics::Component>(
        "otelcol.connector.signaltometrics",
        Stability::Experimental,
    )
    .runs_in_tests(),
    component::<connector::spanlogs::Component>("otelcol.connector.spanlogs").runs_in_tests(),
    component::<connector::spanmetrics::Component>("otelcol.connector.spanmetrics").runs_in_tests(),
    component::<processor::attributes::Component>("otelcol.processor.attributes").runs_in_tests(),
    component::<processor::batch::Component>("otelcol.processor.batch")
        .with_profiles()
        .runs_in_tests(),
    Definition::component::<processor::cumulativetodelta::Component>(
        "otelcol.processor.cumulativetodelta",
        Stability::PublicPreview,
    )
    .runs_in_tests(),
    Definition::component::<processor::deltatocumulative::Component>(
        "otelcol.processor.deltatocumulative",
        Stability::Experimental,
    )
    .runs_in_tests(),
    component::<processor::discovery::Component>("otelcol.processor.discovery").runs_in_tests(),
    component::<processor::filter::Component>("otelcol.processor.filter")
        .with_profiles()
        .runs_in_tests(),
    component::<processor::groupbyattrs::Component>("otelcol.processor.groupbyattrs")
        .runs_in_tests(),
    Definition::component::<processor::interval::Component>(
        "otelcol.processor.interval",
        Stability::Experimental,
    )
    .runs_in_tests(),
    component::<processor::k8sattributes::Component>("otelcol.processor.k8sattributes")
        .with_profiles(),
    component::<processor::memory_limiter::Component>("otelcol.processor.memory_limiter")
        .with_profiles()
        .runs_in_tests(),
    component::<processor::metric_start_time::Component>("otelcol.processor.metric_start_time")
        .runs_in_tests(),
    component::<processor::metricstransform::Component>("otelcol.processor.metricstransform")
        .runs_in_tests(),
    component::<processor::probabilistic_sampler::Component>(
        "otelcol.processor.probabilistic_sampler",
    )
    .runs_in_tests(),
    Definition::component::<processor::redaction::Component>(
        "otelcol.processor.redaction",
        Stability::Experimental,
    )
    .runs_in_tests(),
    component::<processor::resource::Component>("otelcol.processor.resource")
        .with_profiles()
        .runs_in_tests(),
    component::<processor::resourcedetection::Component>("otelcol.processor.resourcedetection")
        .with_profiles(),
    component::<processor::span::Component>("otelcol.processor.span").runs_in_tests(),
    component::<processor::tail_sampling::Component>("otelcol.processor.tail_sampling")
        .runs_in_tests(),
    component::<processor::tenant::Component>("otelcol.processor.tenant")
        .with_profiles()
        .runs_in_tests(),
    component::<processor::transform::Component>("otelcol.processor.transform")
        .with_profiles()
        .runs_in_tests(),
];
