//! The registry of this crate's components.

use engine::graph::{Definition, ReaderKind, Stability, component};

use crate::{
    faro,
    polling::scraper::{MetricsScraper, ScrapingReceiver},
    receiver,
};

/// One definition per component.
pub static TABLE: &[Definition] = &[
    component::<faro::receiver::Component>("faro.receiver"),
    Definition::component::<receiver::awscloudwatch::Component>(
        "otelcol.receiver.awscloudwatch",
        Stability::Experimental,
    ),
    Definition::component::<ScrapingReceiver<receiver::awsecscontainermetrics::EcsTaskScraper>>(
        "otelcol.receiver.awsecscontainermetrics",
        Stability::Experimental,
    ),
    Definition::component::<receiver::awss3::Component>(
        "otelcol.receiver.awss3",
        Stability::Experimental,
    ),
    component::<receiver::beats::Component>("otelcol.receiver.beats").deferrable(),
    Definition::component::<receiver::datadog::Component>(
        "otelcol.receiver.datadog",
        Stability::Experimental,
    )
    .deferrable(),
    scraper::<receiver::docker_stats::DockerScraper>("otelcol.receiver.docker_stats"),
    component::<receiver::faro::Component>("otelcol.receiver.faro").deferrable(),
    component::<receiver::filelog::Component>("otelcol.receiver.filelog")
        .reads_logs(ReaderKind::Files),
    component::<receiver::fluentforward::Component>("otelcol.receiver.fluentforward").deferrable(),
    component::<receiver::fluenthttp::Component>("otelcol.receiver.fluenthttp").deferrable(),
    component::<receiver::googlecloudpubsub::Component>("otelcol.receiver.googlecloudpubsub"),
    scraper::<receiver::hostmetrics::HostScraper>("otelcol.receiver.hostmetrics"),
    scraper::<receiver::httpcheck::HttpChecker>("otelcol.receiver.httpcheck"),
    component::<receiver::influxdb::Component>("otelcol.receiver.influxdb").deferrable(),
    component::<receiver::jaeger::Component>("otelcol.receiver.jaeger").deferrable(),
    component::<receiver::journald::Component>("otelcol.receiver.journald")
        .reads_logs(ReaderKind::Streams),
    scraper::<receiver::k8s_cluster::ClusterScraper>("otelcol.receiver.k8s_cluster"),
    component::<receiver::k8s_events::Component>("otelcol.receiver.k8s_events"),
    component::<receiver::k8sobjects::Component>("otelcol.receiver.k8sobjects"),
    #[cfg(feature = "kafka")]
    component::<receiver::kafka::Component>("otelcol.receiver.kafka").deferrable(),
    #[cfg(feature = "kafka")]
    scraper::<receiver::kafkametrics::KafkaScraper>("otelcol.receiver.kafkametrics"),
    scraper::<receiver::kubeletstats::KubeletScraper>("otelcol.receiver.kubeletstats"),
    component::<receiver::loki::Component>("otelcol.receiver.loki").runs_in_tests(),
    component::<receiver::loki_push::Component>("otelcol.receiver.loki_push").deferrable(),
    scraper::<receiver::nginx::NginxScraper>("otelcol.receiver.nginx"),
    component::<receiver::otlp::Component>("otelcol.receiver.otlp").deferrable(),
    #[cfg(feature = "postgres")]
    scraper::<receiver::postgresql::PostgresScraper>("otelcol.receiver.postgresql"),
    #[cfg(feature = "ebpf")]
    component::<receiver::profiling::Component>("otelcol.receiver.profiling"),
    component::<receiver::prometheus::Component>("otelcol.receiver.prometheus").runs_in_tests(),
    component::<receiver::prometheus_remote_write::Component>(
        "otelcol.receiver.prometheus_remote_write",
    )
    .deferrable(),
    component::<receiver::receiver_creator::Component>("otelcol.receiver.receiver_creator")
        .reads_logs(ReaderKind::Files),
    scraper::<receiver::redis::RedisScraper>("otelcol.receiver.redis"),
    Definition::component::<receiver::splunkhec::Component>(
        "otelcol.receiver.splunkhec",
        Stability::PublicPreview,
    )
    .deferrable(),
    component::<receiver::statsd::Component>("otelcol.receiver.statsd").deferrable(),
    component::<receiver::syslog::Component>("otelcol.receiver.syslog").deferrable(),
    component::<receiver::tcplog::Component>("otelcol.receiver.tcplog").deferrable(),
    component::<receiver::zipkin::Component>("otelcol.receiver.zipkin").deferrable(),
];

const fn scraper<S: MetricsScraper>(name: &'static str) -> Definition {
    component::<ScrapingReceiver<S>>(name)
}
