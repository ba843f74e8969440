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
    define_exporter::<exporter::apache::ApacheSource>("prometheus.exporter.apache"),
    define_exporter::<exporter::azure::AzureSource>("prometheus.exporter.azure"),
    define_exporter::<exporter::blackbox::BlackboxSource>("prometheus.exporter.blackbox"),
    define_exporter::<exporter::cadvisor::CadvisorSource>("prometheus.exporter.cadvisor"),
    define_exporter::<exporter::cloudwatch::CloudWatchSource>("prometheus.exporter.cloudwatch"),
    define_exporter::<exporter::consul::ConsulSource>("prometheus.exporter.consul"),
    define_exporter::<exporter::dnsmasq::DnsmasqSource>("prometheus.exporter.dnsmasq"),
    define_exporter::<exporter::elasticsearch::ElasticsearchSource>(
        "prometheus.exporter.elasticsearch",
    ),
    define_exporter::<exporter::gcp::GcpSource>("prometheus.exporter.gcp"),
    define_exporter::<exporter::github::GitHubSource>("prometheus.exporter.github"),
    #[cfg(feature = "kafka")]
    define_exporter::<exporter::kafka::KafkaSource>("prometheus.exporter.kafka"),
    define_exporter::<exporter::memcached::MemcachedSource>("prometheus.exporter.memcached"),
    #[cfg(feature = "mongodb")]
    define_exporter::<exporter::mongodb::MongoDbSource>("prometheus.exporter.mongodb"),
    #[cfg(feature = "mssql")]
    define_exporter::<exporter::mssql::SqlServerSource>("prometheus.exporter.mssql"),
    #[cfg(feature = "mysql")]
    define_exporter::<exporter::mysql::MysqlSource>("prometheus.exporter.mysql"),
    #[cfg(feature = "oracledb")]
    define_exporter::<exporter::oracledb::OracleSource>("prometheus.exporter.oracledb"),
    #[cfg(feature = "postgres")]
    define_exporter::<exporter::postgres::PostgresSource>("prometheus.exporter.postgres"),
    define_exporter::<exporter::process::ProcessSource>("prometheus.exporter.process"),
    define_exporter::<exporter::redis::RedisSource>("prometheus.exporter.redis"),
    component::<exporter::own::Component>("prometheus.exporter.self"),
    define_exporter::<exporter::snmp::SnmpSource>("prometheus.exporter.snmp"),
    define_exporter::<exporter::squid::SquidSource>("prometheus.exporter.squid"),
    Definition::component::<exporter::r#static::Component>(
        "prometheus.exporter.static",
        Stability::Experimental,
    ),
    define_exporter::<exporter::statsd::StatsdServer>("prometheus.exporter.statsd"),
    define_exporter::<exporter::unix::HostSource>("prometheus.exporter.unix"),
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
const fn define_exporter<S: MetricsSource>(name: &'static str) -> Definition {
    component::<ExporterComponent<S>>(name)
}
