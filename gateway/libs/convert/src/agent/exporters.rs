//! Maps the Agent's embedded exporters and their settings to components.

use crate::{
    body::{BlockBody, GeneratedBlock},
    table::{
        Converter, FieldMapping, any, block, blocks, boolean, commas, custom, duration, map,
        number, text, texts, unsupported, within,
    },
    yaml::{self, YamlNode},
};

/// An integration's key, its component and its settings.
type Integration = (&'static str, &'static str, &'static [FieldMapping]);

pub(super) const ALL: &[Integration] = &[
    ("agent", "prometheus.exporter.self", &[]),
    ("apache_http", "prometheus.exporter.apache", APACHE),
    ("blackbox", "prometheus.exporter.blackbox", BLACKBOX),
    ("cadvisor", "prometheus.exporter.cadvisor", CADVISOR),
    ("consul_exporter", "prometheus.exporter.consul", CONSUL),
    ("dnsmasq_exporter", "prometheus.exporter.dnsmasq", DNSMASQ),
    (
        "elasticsearch_exporter",
        "prometheus.exporter.elasticsearch",
        ELASTICSEARCH,
    ),
    ("github_exporter", "prometheus.exporter.github", GITHUB),
    ("kafka_exporter", "prometheus.exporter.kafka", KAFKA),
    (
        "memcached_exporter",
        "prometheus.exporter.memcached",
        MEMCACHED,
    ),
    ("mongodb_exporter", "prometheus.exporter.mongodb", MONGODB),
    ("mssql", "prometheus.exporter.mssql", MSSQL),
    ("mysqld_exporter", "prometheus.exporter.mysql", MYSQL),
    ("node_exporter", "prometheus.exporter.unix", UNIX),
    ("oracledb", "prometheus.exporter.oracledb", ORACLEDB),
    (
        "postgres_exporter",
        "prometheus.exporter.postgres",
        POSTGRES,
    ),
    ("process_exporter", "prometheus.exporter.process", PROCESS),
    ("redis_exporter", "prometheus.exporter.redis", REDIS),
    ("snmp", "prometheus.exporter.snmp", SNMP),
    ("squid", "prometheus.exporter.squid", SQUID),
    ("statsd_exporter", "prometheus.exporter.statsd", STATSD),
];

const APACHE: &[FieldMapping] = &[
    text("scrape_uri").default("http://localhost/server-status?auto"),
    text("host_override"),
    boolean("insecure"),
];

const BLACKBOX: &[FieldMapping] = &[
    text("config_file"),
    custom("blackbox_config", |converter, settings, body| {
        embed_yaml(converter, settings, "blackbox_config", body);
    }),
    any("blackbox_targets").named("targets"),
    custom("probe_timeout_offset", |converter, settings, body| {
        // The value is in seconds.
        let seconds = settings.text_of("probe_timeout_offset").parse();
        match seconds.map(std::time::Duration::try_from_secs_f64) {
            Ok(Ok(offset)) => {
                let offset = syntax::format_duration(offset);
                body.set("probe_timeout_offset", crate::body::quote(&offset));
            }
            _ => {
                let message = "`probe_timeout_offset` must be a number of seconds";
                converter.report.error(settings.line, message);
            }
        }
    }),
];

/// Converts a nested exporter configuration to an inline YAML string.
fn embed_yaml(converter: &mut Converter, settings: &YamlNode, key: &str, body: &mut BlockBody) {
    if let Some(inner) = settings.get(key) {
        let text = yaml::write(inner);
        body.set("config", converter.variables.expression(&text));
    }
}

const CADVISOR: &[FieldMapping] = &[
    boolean("store_container_labels").default("true"),
    texts("allowlisted_container_labels"),
    texts("env_metadata_allowlist"),
    texts("raw_cgroup_prefix_allowlist"),
    text("perf_events_config"),
    duration("resctrl_interval"),
    texts("disabled_metrics"),
    texts("enabled_metrics"),
    duration("storage_duration").default("2m"),
    text("containerd")
        .named("containerd_host")
        .default("/run/containerd/containerd.sock"),
    text("containerd_namespace").default("k8s.io"),
    text("docker")
        .named("docker_host")
        .default("unix:///var/run/docker.sock"),
    boolean("docker_tls").named("use_docker_tls"),
    text("docker_tls_cert").default("cert.pem"),
    text("docker_tls_key").default("key.pem"),
    text("docker_tls_ca").default("ca.pem"),
    boolean("docker_only"),
    boolean("disable_root_cgroup_stats"),
];

const RENAMED: &str = "this is a deprecated name; see the collector's block in \
     docs/reference/prometheus.exporter.unix.md";

const UNIX: &[FieldMapping] = &[
    boolean("include_exporter_metrics"),
    text("procfs_path").default("/proc"),
    text("sysfs_path").default("/sys"),
    text("rootfs_path").default("/"),
    text("udev_data_path").default("/run/udev/data"),
    texts("enable_collectors"),
    texts("disable_collectors"),
    texts("set_collectors"),
    within(
        "arp",
        &[
            text("arp_device_exclude").named("device_exclude"),
            text("arp_device_include").named("device_include"),
            boolean("arp_netlink").named("netlink"),
        ],
    ),
    within(
        "bcache",
        &[boolean("enable_bcache_priority_stats").named("priority_stats")],
    ),
    within(
        "cpu",
        &[
            text("cpu_bugs_include").named("bugs_include"),
            boolean("enable_cpu_guest_seconds_metric").named("guest"),
            boolean("enable_cpu_info_metric").named("info"),
            text("cpu_flags_include").named("flags_include"),
        ],
    ),
    within(
        "disk",
        &[
            text("diskstats_device_exclude").named("device_exclude"),
            text("diskstats_device_include").named("device_include"),
        ],
    ),
    within(
        "ethtool",
        &[
            text("ethtool_device_exclude").named("device_exclude"),
            text("ethtool_device_include").named("device_include"),
            text("ethtool_metrics_include")
                .named("metrics_include")
                .default(".*"),
        ],
    ),
    within(
        "filesystem",
        &[
            text("filesystem_fs_types_exclude").named("fs_types_exclude"),
            text("filesystem_mount_points_exclude").named("mount_points_exclude"),
            duration("filesystem_mount_timeout")
                .named("mount_timeout")
                .default("5s"),
        ],
    ),
    within(
        "hwmon",
        &[
            text("hwmon_chip_exclude").named("chip_exclude"),
            text("hwmon_chip_include").named("chip_include"),
        ],
    ),
    within(
        "ipvs",
        &[texts("ipvs_backend_labels").named("backend_labels")],
    ),
    within(
        "ntp",
        &[
            number("ntp_ip_ttl").named("ip_ttl").default("1"),
            duration("ntp_local_offset_tolerance")
                .named("local_offset_tolerance")
                .default("1ms"),
            duration("ntp_max_distance")
                .named("max_distance")
                .default("3466080us"),
            number("ntp_protocol_version")
                .named("protocol_version")
                .default("4"),
            text("ntp_server").named("server").default("127.0.0.1"),
            boolean("ntp_server_is_local").named("server_is_local"),
        ],
    ),
    within(
        "netclass",
        &[
            boolean("netclass_ignore_invalid_speed_device").named("ignore_invalid_speed_device"),
            text("netclass_ignored_devices")
                .named("ignored_devices")
                .default("^$"),
        ],
    ),
    within(
        "netdev",
        &[
            boolean("netdev_address_info").named("address_info"),
            text("netdev_device_exclude").named("device_exclude"),
            text("netdev_device_include").named("device_include"),
        ],
    ),
    within("netstat", &[text("netstat_fields").named("fields")]),
    within(
        "perf",
        &[
            text("perf_cpus").named("cpus"),
            texts("perf_tracepoint").named("tracepoint"),
            boolean("perf_disable_hardware_profilers").named("disable_hardware_profilers"),
            boolean("perf_disable_software_profilers").named("disable_software_profilers"),
            boolean("perf_disable_cache_profilers").named("disable_cache_profilers"),
            texts("perf_hardware_profilers").named("hardware_profilers"),
            texts("perf_software_profilers").named("software_profilers"),
            texts("perf_cache_profilers").named("cache_profilers"),
        ],
    ),
    within(
        "powersupply",
        &[text("powersupply_ignored_supplies")
            .named("ignored_supplies")
            .default("^$")],
    ),
    within(
        "runit",
        &[text("runit_service_dir")
            .named("service_dir")
            .default("/etc/service")],
    ),
    within(
        "supervisord",
        &[text("supervisord_url")
            .named("url")
            .default("http://localhost:9001/RPC2")],
    ),
    within(
        "sysctl",
        &[
            texts("sysctl_include").named("include"),
            texts("sysctl_include_info").named("include_info"),
        ],
    ),
    within(
        "systemd",
        &[
            boolean("systemd_enable_restarts_metrics").named("enable_restarts"),
            boolean("systemd_enable_start_time_metrics").named("start_time"),
            boolean("systemd_enable_task_metrics").named("task_metrics"),
            text("systemd_unit_exclude").named("unit_exclude"),
            text("systemd_unit_include")
                .named("unit_include")
                .default(".+"),
        ],
    ),
    within(
        "tapestats",
        &[text("tapestats_ignored_devices")
            .named("ignored_devices")
            .default("^$")],
    ),
    within("textfile", &[text("textfile_directory").named("directory")]),
    within("vmstat", &[text("vmstat_fields").named("fields")]),
    unsupported("netdev_device_whitelist", RENAMED),
    unsupported("netdev_device_blacklist", RENAMED),
    unsupported("systemd_unit_whitelist", RENAMED),
    unsupported("systemd_unit_blacklist", RENAMED),
    unsupported("filesystem_ignored_mount_points", RENAMED),
    unsupported("filesystem_ignored_fs_types", RENAMED),
    unsupported("diskstats_ignored_devices", RENAMED),
];

const CONSUL: &[FieldMapping] = &[
    text("server").default("http://localhost:8500"),
    text("ca_file"),
    text("cert_file"),
    text("key_file"),
    text("server_name"),
    duration("timeout").default("500ms"),
    boolean("insecure_skip_verify"),
    number("concurrent_request_limit"),
    boolean("allow_stale").default("true"),
    boolean("require_consistent"),
    text("kv_prefix"),
    text("kv_filter").default(".*"),
    boolean("generate_health_summary").default("true"),
];

const DNSMASQ: &[FieldMapping] = &[
    text("dnsmasq_address")
        .named("address")
        .default("localhost:53"),
    text("leases_path")
        .named("leases_file")
        .default("/var/lib/misc/dnsmasq.leases"),
    boolean("expose_leases"),
];

const ELASTICSEARCH: &[FieldMapping] = &[
    text("address").default("http://localhost:9200"),
    duration("timeout").default("5s"),
    boolean("all"),
    text("node").default("_local"),
    boolean("indices"),
    boolean("indices_settings"),
    boolean("cluster_settings"),
    boolean("shards"),
    boolean("aliases").default("true"),
    boolean("snapshots"),
    duration("clusterinfo_interval").default("5m"),
    text("ca"),
    text("client_private_key"),
    text("client_cert"),
    boolean("ssl_skip_verify"),
    boolean("data_stream"),
    boolean("slm"),
    block(
        "basic_auth",
        &[text("username"), text("password"), text("password_file")],
    ),
];

const GITHUB: &[FieldMapping] = &[
    text("api_url").default("https://api.github.com"),
    texts("repositories"),
    texts("organizations"),
    texts("users"),
    text("api_token"),
    text("api_token_file"),
    text("github_app_key_path"),
    number("github_app_id"),
    number("github_app_installation_id"),
    number("github_rate_limit").default("15000"),
];

const KAFKA: &[FieldMapping] = &[
    texts("kafka_uris"),
    boolean("use_sasl"),
    boolean("use_sasl_handshake").default("true"),
    text("sasl_username"),
    text("sasl_password"),
    text("sasl_mechanism"),
    boolean("sasl_disable_pafx_fast"),
    boolean("use_tls"),
    text("tls_server_name"),
    text("ca_file"),
    text("cert_file"),
    text("key_file"),
    boolean("insecure_skip_verify"),
    text("kafka_version").default("2.0.0"),
    boolean("use_zookeeper_lag"),
    texts("zookeeper_uris"),
    text("kafka_cluster_name"),
    text("metadata_refresh_interval").default("1m"),
    text("gssapi_service_name"),
    text("gssapi_kerberos_config_path"),
    text("gssapi_realm"),
    text("gssapi_key_tab_path"),
    text("gssapi_kerberos_auth_type"),
    boolean("offset_show_all").default("true"),
    number("topic_workers").default("100"),
    boolean("allow_concurrency").default("true"),
    boolean("allow_auto_topic_creation"),
    number("max_offsets").default("1000"),
    number("prune_interval_seconds").default("30"),
    text("topics_filter_regex").default(".*"),
    text("topics_exclude_regex").default("^$"),
    text("groups_filter_regex").default(".*"),
    text("groups_exclude_regex").default("^$"),
];

const MEMCACHED: &[FieldMapping] = &[
    text("memcached_address")
        .named("address")
        .default("localhost:11211"),
    duration("timeout").default("1s"),
    block("tls_config", crate::http_client::TLS),
];

const MONGODB: &[FieldMapping] = &[
    text("mongodb_uri"),
    boolean("compatible_mode").default("true"),
    boolean("collect_all").default("true"),
    boolean("direct_connect").absent("true"),
    boolean("discovering_mode").absent("true"),
    boolean("enable_db_stats"),
    boolean("enable_db_stats_free_storage"),
    boolean("enable_diagnostic_data"),
    boolean("enable_replicaset_status"),
    boolean("enable_replicaset_config"),
    boolean("enable_currentop_metrics"),
    duration("currentop_slow_time").default("1m"),
    boolean("enable_top_metrics"),
    boolean("enable_index_stats"),
    boolean("enable_coll_stats"),
    boolean("enable_profile"),
    boolean("enable_shards"),
    boolean("enable_fcv"),
    boolean("enable_pbm_metrics"),
];

const MSSQL: &[FieldMapping] = &[
    text("connection_string"),
    text("connection_name"),
    number("max_idle_connections").default("3"),
    number("max_open_connections").default("3"),
    duration("max_connection_lifetime"),
    duration("timeout").default("10s"),
    custom("query_config", |converter, settings, body| {
        if let Some(queries) = settings.get("query_config") {
            let text = converter.variables.expression(&yaml::write(queries));
            body.set("query_config", text);
        }
    }),
];

const MYSQL: &[FieldMapping] = &[
    text("data_source_name"),
    texts("enable_collectors"),
    texts("disable_collectors"),
    texts("set_collectors"),
    boolean("enable_lock_wait_timeout").default("true"),
    number("lock_wait_timeout").default("2"),
    boolean("log_slow_filter"),
    within(
        "info_schema.processlist",
        &[
            number("info_schema_processlist_min_time").named("min_time"),
            boolean("info_schema_processlist_processes_by_user")
                .named("processes_by_user")
                .default("true"),
            boolean("info_schema_processlist_processes_by_host")
                .named("processes_by_host")
                .default("true"),
        ],
    ),
    within(
        "info_schema.tables",
        &[text("info_schema_tables_databases")
            .named("databases")
            .default("*")],
    ),
    within(
        "perf_schema.eventsstatements",
        &[
            number("perf_schema_eventsstatements_limit")
                .named("limit")
                .default("250"),
            number("perf_schema_eventsstatements_time_limit")
                .named("time_limit")
                .default("86400"),
            number("perf_schema_eventsstatements_digtext_text_limit")
                .named("text_limit")
                .default("120"),
            texts("perf_schema_eventsstatements_exclude_schemas").named("exclude_schemas"),
        ],
    ),
    within(
        "perf_schema.file_instances",
        &[
            text("perf_schema_file_instances_filter")
                .named("filter")
                .default(".*"),
            text("perf_schema_file_instances_remove_prefix")
                .named("remove_prefix")
                .default("/var/lib/mysql"),
        ],
    ),
    within(
        "perf_schema.memory_events",
        &[text("perf_schema_memory_events_remove_prefix")
            .named("remove_prefix")
            .default("memory/")],
    ),
    within(
        "heartbeat",
        &[
            text("heartbeat_database")
                .named("database")
                .default("heartbeat"),
            text("heartbeat_table").named("table").default("heartbeat"),
            boolean("heartbeat_utc").named("utc"),
        ],
    ),
    within(
        "mysql.user",
        &[boolean("mysql_user_privileges").named("privileges")],
    ),
];

const ORACLEDB: &[FieldMapping] = &[
    text("connection_string"),
    text("username"),
    text("password"),
    text("default_metrics"),
    texts("custom_metrics"),
    number("query_timeout").default("5"),
    number("max_idle_connections")
        .named("max_idle_conns")
        .default("0"),
    number("max_open_connections")
        .named("max_open_conns")
        .default("10"),
    blocks(
        "databases",
        &[
            text("name"),
            text("connection_string"),
            text("username"),
            text("password"),
            map("labels"),
        ],
    )
    .named("database"),
];

const POSTGRES: &[FieldMapping] = &[
    texts("data_source_names"),
    boolean("disable_settings_metrics"),
    boolean("disable_default_metrics"),
    text("query_path").named("custom_queries_config_path"),
    within(
        "autodiscovery",
        &[
            boolean("autodiscover_databases").named("enabled"),
            texts("include_databases").named("database_allowlist"),
            texts("exclude_databases").named("database_denylist"),
        ],
    ),
];

const PROCESS: &[FieldMapping] = &[
    blocks(
        "process_names",
        &[
            text("name").default("{{.ExeBase}}"),
            texts("comm"),
            texts("exe"),
            texts("cmdline"),
        ],
    )
    .named("matcher"),
    text("procfs_path").default("/proc"),
    boolean("track_children").default("true"),
    boolean("track_threads").default("true"),
    boolean("gather_smaps").default("true"),
    boolean("recheck_on_scrape"),
    boolean("remove_empty_groups"),
];

const REDIS: &[FieldMapping] = &[
    boolean("include_exporter_metrics"),
    text("redis_addr"),
    text("redis_user"),
    text("redis_password"),
    text("redis_password_file"),
    text("redis_password_map_file"),
    text("namespace").default("redis"),
    text("config_command").default("CONFIG"),
    commas("check_keys"),
    commas("check_key_groups"),
    number("check_key_groups_batch_size").default("10000"),
    number("max_distinct_key_groups").default("100"),
    commas("check_single_keys"),
    commas("check_streams"),
    commas("check_single_streams"),
    boolean("export_key_values").default("true"),
    commas("count_keys"),
    text("script_path"),
    duration("connection_timeout").default("15s"),
    text("tls_client_key_file"),
    text("tls_client_cert_file"),
    text("tls_ca_cert_file"),
    boolean("set_client_name").default("true"),
    boolean("is_tile38"),
    boolean("is_cluster"),
    boolean("export_client_list"),
    boolean("export_client_port"),
    boolean("redis_metrics_only"),
    boolean("ping_on_connect"),
    boolean("incl_system_metrics"),
    boolean("skip_tls_verification"),
];

const SNMP: &[FieldMapping] = &[
    text("config_file"),
    text("config_merge_strategy").default("replace"),
    number("concurrency").default("1"),
    any("snmp_targets").named("targets"),
    custom("snmp_config", |converter, settings, body| {
        embed_yaml(converter, settings, "snmp_config", body);
    }),
    custom("walk_params", walk_params),
];

/// Converts `walk_params`, whose names become block labels.
fn walk_params(converter: &mut Converter, settings: &YamlNode, body: &mut BlockBody) {
    const PARAMETERS: &[FieldMapping] = &[
        number("max_repetitions"),
        number("retries"),
        duration("timeout"),
        boolean("use_unconnected_udp_socket"),
    ];
    let all = settings.get("walk_params");
    for entry in all.map(YamlNode::entries).unwrap_or_default() {
        let label = crate::body::block_label(&entry.key);
        let parameters = converter.convert(PARAMETERS, &entry.value);
        body.push(GeneratedBlock::new("walk_param", &label, parameters));
    }
}

const SQUID: &[FieldMapping] = &[text("address"), text("username"), text("password")];

const STATSD: &[FieldMapping] = &[
    text("listen_udp").default(":9125"),
    text("listen_tcp").default(":9125"),
    text("listen_unixgram"),
    text("unix_socket_mode").default("755"),
    unsupported(
        "mapping_config",
        "move it to a file and set `mapping_config_path` in the generated configuration",
    ),
    number("read_buffer"),
    number("cache_size").default("1000"),
    text("cache_type").default("lru"),
    number("event_queue_size").default("10000"),
    number("event_flush_threshold").default("1000"),
    duration("event_flush_interval").default("200ms"),
    boolean("parse_dogstatsd_tags").default("true"),
    boolean("parse_influxdb_tags").default("true"),
    boolean("parse_librato_tags").default("true"),
    boolean("parse_signalfx_tags").default("true"),
    text("relay_addr"),
    number("relay_packet_length").default("1400"),
];
