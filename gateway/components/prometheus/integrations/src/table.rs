//! The registry of this crate's components.

use engine::graph::{Definition, Stability, component};

use crate::{
    exporter::{self, ExporterComponent, MetricsSource},
    mimir, operator,
};

/// One definition per component.
pub static TABLE: &[Definition] = &[
    #[cfg(feature = "mysql")]
    component::<crate::database_observability::mysql::Component>("database_observability.mysql"),
    #[cfg(feature = "postgres")]
    component::<crate::database_observability::postgres::Component>(
        "database_observability.postgres",
    ),
    Definition::component::<mimir::alerts::kubernetes::Component>(
        "mimir.alerts.kubernetes",
        Stability::Experimental,
    ),
    component::<mimir::rules::kubernetes::Component>("mimir.rules.kubernetes"),
    exporter::<exporter::apache::ApacheSource>("prometheus.exporter.apache"),
    exporter::<exporter::azure::AzureSource>("prometheus.exporter.azure"),
    exporter::<exporter::blackbox::BlackboxSource>("prometheus.exporter.blackbox"),
    exporter::<exporter::cadvisor::CadvisorSource>("prometheus.exporter.cadvisor"),
    exporter::<exporter::cloudwatch::CloudWatchSource>("prometheus.exporter.cloudwatch"),
    exporter::<exporter::consul::ConsulSource>("prometheus.exporter.consul"),
    exporter::<exporter::dnsmasq::DnsmasqSource>("prometheus.exporter.dnsmasq"),
    exporter::<exporter::elasticsearch::ElasticsearchSource>("prometheus.exporter.elasticsearch"),
    exporter::<exporter::gcp::GcpSource>("prometheus.exporter.gcp"),
    exporter::<exporter::github::GitHubSource>("prometheus.exporter.github"),
    #[cfg(feature = "kafka")]
    exporter::<exporter::kafka::KafkaSource>("prometheus.exporter.kafka"),
    exporter::<exporter::memcached::MemcachedSource>("prometheus.exporter.memcached"),
    #[cfg(feature = "mongodb")]
    exporter::<exporter::mongodb::MongoDbSource>("prometheus.exporter.mongodb"),
    #[cfg(feature = "mssql")]
    exporter::<exporter::mssql::SqlServerSource>("prometheus.exporter.mssql"),
    #[cfg(feature = "mysql")]
    exporter::<exporter::mysql::MysqlSource>("prometheus.exporter.mysql"),
    #[cfg(feature = "oracledb")]
    exporter::<exporter::oracledb::OracleSource>("prometheus.exporter.oracledb"),
    #[cfg(feature = "postgres")]
    exporter::<exporter::postgres::PostgresSource>("prometheus.exporter.postgres"),
    exporter::<exporter::process::ProcessSource>("prometheus.exporter.process"),
    exporter::<exporter::redis::RedisSource>("prometheus.exporter.redis"),
    component::<exporter::own::Component>("prometheus.exporter.self"),
    exporter::<exporter::snmp::SnmpSource>("prometheus.exporter.snmp"),
    exporter::<exporter::squid::SquidSource>("prometheus.exporter.squid"),
    Definition::component::<exporter::r#static::Component>(
        "prometheus.exporter.static",
        Stability::Experimental,
    ),
    exporter::<exporter::statsd::StatsdServer>("prometheus.exporter.statsd"),
    exporter::<exporter::unix::HostSource>("prometheus.exporter.unix"),
    component::<operator::podmonitors::Component>("prometheus.operator.podmonitors"),
    component::<operator::probes::Component>("prometheus.operator.probes"),
    Definition::component::<operator::scrapeconfigs::Component>(
        "prometheus.operator.scrapeconfigs",
        Stability::Experimental,
    ),
    component::<operator::servicemonitors::Component>("prometheus.operator.servicemonitors"),
    component::<operator::target_allocator::Component>("prometheus.operator.target_allocator"),
];

/// Defines an exporter component.
const fn exporter<S: MetricsSource>(name: &'static str) -> Definition {
    component::<ExporterComponent<S>>(name)
}
