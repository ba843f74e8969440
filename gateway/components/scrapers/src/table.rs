//! The registry of this crate's components.

use engine::graph::{Definition, Stability, component};

use crate::{
    receiver,
    scraper::{MetricsScraper, ScrapingReceiver},
};

/// One definition per component.
pub static TABLE: &[Definition] = &[
    Definition::component::<ScrapingReceiver<receiver::awsecscontainermetrics::EcsTaskScraper>>(
        "otelcol.receiver.awsecscontainermetrics",
        Stability::Experimental,
    ),
    scraper::<receiver::docker_stats::DockerScraper>("otelcol.receiver.docker_stats"),
    scraper::<receiver::hostmetrics::HostScraper>("otelcol.receiver.hostmetrics"),
    scraper::<receiver::httpcheck::HttpChecker>("otelcol.receiver.httpcheck"),
    scraper::<receiver::k8s_cluster::ClusterScraper>("otelcol.receiver.k8s_cluster"),
    component::<receiver::k8s_events::Component>("otelcol.receiver.k8s_events"),
    component::<receiver::k8sobjects::Component>("otelcol.receiver.k8sobjects"),
    #[cfg(feature = "kafka")]
    scraper::<receiver::kafkametrics::KafkaScraper>("otelcol.receiver.kafkametrics"),
    scraper::<receiver::kubeletstats::KubeletScraper>("otelcol.receiver.kubeletstats"),
    scraper::<receiver::nginx::NginxScraper>("otelcol.receiver.nginx"),
    #[cfg(feature = "postgres")]
    scraper::<receiver::postgresql::PostgresScraper>("otelcol.receiver.postgresql"),
    #[cfg(feature = "ebpf")]
    component::<receiver::profiling::Component>("otelcol.receiver.profiling"),
    component::<receiver::receiver_creator::Component>("otelcol.receiver.receiver_creator"),
    scraper::<receiver::redis::RedisScraper>("otelcol.receiver.redis"),
];

const fn scraper<S: MetricsScraper>(name: &'static str) -> Definition {
    component::<ScrapingReceiver<S>>(name)
}
