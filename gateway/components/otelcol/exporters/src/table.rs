//! The registry of this crate's components.

use engine::graph::{Definition, Stability, component};

use crate::{exporter, queued::QueuedExporter};

/// One definition per component.
pub static TABLE: &[Definition] = &[
    Definition::component::<QueuedExporter<exporter::awss3::Arguments>>(
        "otelcol.exporter.awss3",
        Stability::Experimental,
    ),
    component::<QueuedExporter<exporter::clickhouse::Arguments>>("otelcol.exporter.clickhouse"),
    component::<exporter::debug::Component>("otelcol.exporter.debug").with_profiles(),
    component::<QueuedExporter<exporter::elasticsearch::Arguments>>(
        "otelcol.exporter.elasticsearch",
    ),
    component::<QueuedExporter<exporter::file::Arguments>>("otelcol.exporter.file"),
    component::<QueuedExporter<exporter::fluentforward::Arguments>>(
        "otelcol.exporter.fluentforward",
    ),
    component::<QueuedExporter<exporter::httplog::Arguments>>("otelcol.exporter.httplog"),
    component::<QueuedExporter<exporter::influxdb::Arguments>>("otelcol.exporter.influxdb"),
    component::<QueuedExporter<exporter::jaeger::Arguments>>("otelcol.exporter.jaeger"),
    #[cfg(feature = "kafka")]
    component::<exporter::kafka::Component>("otelcol.exporter.kafka"),
    component::<exporter::loadbalancing::Component>("otelcol.exporter.loadbalancing"),
    component::<QueuedExporter<exporter::logfile::Arguments>>("otelcol.exporter.logfile"),
    component::<QueuedExporter<exporter::logstash::Arguments>>("otelcol.exporter.logstash"),
    component::<exporter::loki::Component>("otelcol.exporter.loki").runs_in_tests(),
    component::<QueuedExporter<exporter::opensearch::Arguments>>("otelcol.exporter.opensearch"),
    component::<exporter::otlp::Component>("otelcol.exporter.otlp").with_profiles(),
    component::<exporter::otlphttp::Component>("otelcol.exporter.otlphttp").with_profiles(),
    component::<exporter::prometheus::Component>("otelcol.exporter.prometheus").runs_in_tests(),
    component::<exporter::prometheus_pull::Component>("otelcol.exporter.prometheus_pull"),
    component::<QueuedExporter<exporter::s3logs::Arguments>>("otelcol.exporter.s3logs"),
    component::<QueuedExporter<exporter::splunkhec::Arguments>>("otelcol.exporter.splunkhec"),
    Definition::component::<QueuedExporter<exporter::syslog::Arguments>>(
        "otelcol.exporter.syslog",
        Stability::PublicPreview,
    ),
    component::<QueuedExporter<exporter::zipkin::Arguments>>("otelcol.exporter.zipkin"),
];
