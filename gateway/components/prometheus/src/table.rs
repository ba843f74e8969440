//! Registry of the `prometheus.*` components.

use engine::graph::{Definition, Stability, component};

use crate::{
    echo, enrich,
    exporter::{self, Exporter, MetricsSource},
    operator, receive_http, relabel, remote_write, scrape,
};

/// The definition of each component.
pub static TABLE: &[Definition] = &[
    component::<echo::Component>("prometheus.echo"),
    Definition::component::<enrich::Component>("prometheus.enrich", Stability::PublicPreview)
        .runs_in_tests(),
    exporter::<exporter::apache::Server>("prometheus.exporter.apache"),
    exporter::<exporter::blackbox::Blackbox>("prometheus.exporter.blackbox"),
    exporter::<exporter::cadvisor::Cadvisor>("prometheus.exporter.cadvisor"),
    exporter::<exporter::cloudwatch::Metrics>("prometheus.exporter.cloudwatch"),
    exporter::<exporter::consul::Cluster>("prometheus.exporter.consul"),
    exporter::<exporter::dnsmasq::Server>("prometheus.exporter.dnsmasq"),
    exporter::<exporter::elasticsearch::Cluster>("prometheus.exporter.elasticsearch"),
    exporter::<exporter::github::Repositories>("prometheus.exporter.github"),
    exporter::<exporter::kafka::Server>("prometheus.exporter.kafka"),
    exporter::<exporter::memcached::Server>("prometheus.exporter.memcached"),
    exporter::<exporter::mongodb::Server>("prometheus.exporter.mongodb"),
    exporter::<exporter::mssql::Server>("prometheus.exporter.mssql"),
    #[cfg(feature = "mysql")]
    exporter::<exporter::mysql::Server>("prometheus.exporter.mysql"),
    #[cfg(feature = "oracledb")]
    exporter::<exporter::oracledb::Databases>("prometheus.exporter.oracledb"),
    #[cfg(feature = "postgres")]
    exporter::<exporter::postgres::Servers>("prometheus.exporter.postgres"),
    exporter::<exporter::process::ProcessSource>("prometheus.exporter.process"),
    exporter::<exporter::redis::Server>("prometheus.exporter.redis"),
    component::<exporter::own::Component>("prometheus.exporter.self"),
    exporter::<exporter::snmp::Network>("prometheus.exporter.snmp"),
    exporter::<exporter::squid::Proxy>("prometheus.exporter.squid"),
    Definition::component::<exporter::r#static::Component>(
        "prometheus.exporter.static",
        Stability::Experimental,
    ),
    exporter::<exporter::statsd::Server>("prometheus.exporter.statsd"),
    exporter::<exporter::unix::HostSource>("prometheus.exporter.unix"),
    component::<operator::podmonitors::Component>("prometheus.operator.podmonitors"),
    component::<operator::probes::Component>("prometheus.operator.probes"),
    Definition::component::<operator::scrapeconfigs::Component>(
        "prometheus.operator.scrapeconfigs",
        Stability::Experimental,
    ),
    component::<operator::servicemonitors::Component>("prometheus.operator.servicemonitors"),
    component::<receive_http::Component>("prometheus.receive_http"),
    component::<relabel::Component>("prometheus.relabel").runs_in_tests(),
    component::<remote_write::Component>("prometheus.remote_write").serves_in_tests(),
    component::<scrape::Component>("prometheus.scrape").patient(),
];

/// Defines an exporter component.
const fn exporter<S: MetricsSource>(name: &'static str) -> Definition {
    component::<Exporter<S>>(name)
}
