//! The registry of this crate's components.

use engine::graph::{
    Definition,
    Stability::{Experimental, PublicPreview},
    component,
};

use crate::{
    connector::failover,
    exporter::{
        awss3, clickhouse, elasticsearch, file, fluentforward, httplog, influxdb, jaeger, logfile,
        logstash, opensearch, s3logs, splunkhec, syslog, zipkin,
    },
    queued::QueuedExporter,
    receiver,
};

/// One definition per component.
pub static TABLE: &[Definition] = &[
    component::<failover::Component>("otelcol.connector.failover").runs_in_tests(),
    Definition::component::<QueuedExporter<awss3::Arguments>>(
        "otelcol.exporter.awss3",
        Experimental,
    ),
    component::<QueuedExporter<clickhouse::Arguments>>("otelcol.exporter.clickhouse"),
    component::<QueuedExporter<elasticsearch::Arguments>>("otelcol.exporter.elasticsearch"),
    component::<QueuedExporter<file::Arguments>>("otelcol.exporter.file"),
    component::<QueuedExporter<fluentforward::Arguments>>("otelcol.exporter.fluentforward"),
    component::<QueuedExporter<httplog::Arguments>>("otelcol.exporter.httplog"),
    component::<QueuedExporter<influxdb::Arguments>>("otelcol.exporter.influxdb"),
    component::<QueuedExporter<jaeger::Arguments>>("otelcol.exporter.jaeger"),
    component::<QueuedExporter<logfile::Arguments>>("otelcol.exporter.logfile"),
    component::<QueuedExporter<logstash::Arguments>>("otelcol.exporter.logstash"),
    component::<QueuedExporter<opensearch::Arguments>>("otelcol.exporter.opensearch"),
    component::<QueuedExporter<s3logs::Arguments>>("otelcol.exporter.s3logs"),
    component::<QueuedExporter<splunkhec::Arguments>>("otelcol.exporter.splunkhec"),
    Definition::component::<QueuedExporter<syslog::Arguments>>(
        "otelcol.exporter.syslog",
        PublicPreview,
    ),
    component::<QueuedExporter<zipkin::Arguments>>("otelcol.exporter.zipkin"),
    Definition::component::<receiver::awscloudwatch::Component>(
        "otelcol.receiver.awscloudwatch",
        Experimental,
    ),
    Definition::component::<receiver::awss3::Component>("otelcol.receiver.awss3", Experimental),
];
