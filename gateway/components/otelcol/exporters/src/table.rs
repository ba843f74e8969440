//! The registry of this crate's components.

use engine::{
    delivery::OTLP_ORPHAN,
    graph::{Definition, Stability, component},
};

use crate::{exporter, queued::QueuedExporter};

/// One definition per component.
pub static TABLE: &[Definition] = &[
    Definition::component::<QueuedExporter<exporter::awss3::Arguments>>(
        "otelcol.exporter.awss3",
        Stability::Experimental,
    )
    .with_orphan(&OTLP_ORPHAN),
    component::<QueuedExporter<exporter::clickhouse::Arguments>>("otelcol.exporter.clickhouse")
        .with_orphan(&OTLP_ORPHAN),
    component::<exporter::debug::Component>("otelcol.exporter.debug").with_profiles(),
    component::<QueuedExporter<exporter::elasticsearch::Arguments>>(
        "otelcol.exporter.elasticsearch",
    )
    .with_orphan(&OTLP_ORPHAN),
    component::<QueuedExporter<exporter::file::Arguments>>("otelcol.exporter.file")
        .with_orphan(&OTLP_ORPHAN),
    component::<QueuedExporter<exporter::fluentforward::Arguments>>(
        "otelcol.exporter.fluentforward",
    )
    .with_orphan(&OTLP_ORPHAN),
    component::<QueuedExporter<exporter::httplog::Arguments>>("otelcol.exporter.httplog")
        .with_orphan(&OTLP_ORPHAN),
    component::<QueuedExporter<exporter::influxdb::Arguments>>("otelcol.exporter.influxdb")
        .with_orphan(&OTLP_ORPHAN),
    component::<QueuedExporter<exporter::jaeger::Arguments>>("otelcol.exporter.jaeger")
        .with_orphan(&OTLP_ORPHAN),
    #[cfg(feature = "kafka")]
    component::<exporter::kafka::Component>("otelcol.exporter.kafka").with_orphan(&OTLP_ORPHAN),
    component::<exporter::loadbalancing::Component>("otelcol.exporter.loadbalancing")
        .with_orphan(&OTLP_ORPHAN),
    component::<QueuedExporter<exporter::logfile::Arguments>>("otelcol.exporter.logfile")
        .with_orphan(&OTLP_ORPHAN),
    component::<QueuedExporter<exporter::logstash::Arguments>>("otelcol.exporter.logstash")
        .with_orphan(&OTLP_ORPHAN),
    component::<exporter::loki::Component>("otelcol.exporter.loki").runs_in_tests(),
    component::<QueuedExporter<exporter::opensearch::Arguments>>("otelcol.exporter.opensearch")
        .with_orphan(&OTLP_ORPHAN),
    component::<exporter::otlp::Component>("otelcol.exporter.otlp")
        .with_orphan(&OTLP_ORPHAN)
        .with_profiles(),
    component::<exporter::otlphttp::Component>("otelcol.exporter.otlphttp")
        .with_orphan(&OTLP_ORPHAN)
        .with_profiles(),
    component::<exporter::prometheus::Component>("otelcol.exporter.prometheus").runs_in_tests(),
    component::<exporter::prometheus_pull::Component>("otelcol.exporter.prometheus_pull"),
    component::<QueuedExporter<exporter::s3logs::Arguments>>("otelcol.exporter.s3logs")
        .with_orphan(&OTLP_ORPHAN),
    component::<QueuedExporter<exporter::splunkhec::Arguments>>("otelcol.exporter.splunkhec")
        .with_orphan(&OTLP_ORPHAN),
    Definition::component::<QueuedExporter<exporter::syslog::Arguments>>(
        "otelcol.exporter.syslog",
        Stability::PublicPreview,
    )
    .with_orphan(&OTLP_ORPHAN),
    component::<QueuedExporter<exporter::zipkin::Arguments>>("otelcol.exporter.zipkin")
        .with_orphan(&OTLP_ORPHAN),
];
