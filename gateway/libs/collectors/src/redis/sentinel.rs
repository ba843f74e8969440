//! Redis Sentinel metrics about monitored masters.

use super::{
    client::RedisClient,
    metrics::RedisMetrics,
    resp::{RespError, RespReply},
};

/// Writes an `INFO` field if it is specific to Sentinel, and returns whether it is.
pub(super) fn write_field(name: &str, value: &str, metrics: &mut RedisMetrics) -> bool {
    let help = match name {
        "sentinel_masters" => "Number of masters that the sentinel monitors.",
        "sentinel_tilt" => "Whether the sentinel is in TILT mode.",
        "sentinel_running_scripts" => "Number of running scripts.",
        "sentinel_scripts_queue_length" => "Number of queued scripts.",
        "sentinel_simulate_failure_flags" => "Flags of simulated failures.",
        _ => return write_master(name, value, metrics),
    };
    metrics.gauge(name, help, &[], value.parse().unwrap_or_default());
    true
}

/// Writes a master: `master0:name=a,status=ok,address=10.0.0.1:6379,slaves=1,sentinels=5`.
fn write_master(name: &str, value: &str, metrics: &mut RedisMetrics) -> bool {
    let is_one = name
        .strip_prefix("master")
        .is_some_and(|rest| rest.starts_with(|character: char| character.is_ascii_digit()));
    let get = |name: &str| {
        let mut pairs = value.split(',').filter_map(|pair| pair.split_once('='));
        pairs
            .find(|(found, _)| *found == name)
            .map_or("", |(_, text)| text)
    };
    let (true, Ok(slaves), Ok(sentinels)) =
        (is_one, get("slaves").parse(), get("sentinels").parse())
    else {
        return false;
    };
    let status = get("status");
    let labels = [
        ("master_name", get("name")),
        ("master_address", get("address")),
        ("master_status", status),
    ];
    let help = "Whether the master's status is ok.";
    let is_ok = f64::from(u8::from(status == "ok"));
    metrics.gauge("sentinel_master_status", help, &labels, is_ok);
    let help = "Number of replicas of the master.";
    metrics.gauge("sentinel_master_slaves", help, &labels[..2], slaves);
    let help = "Number of sentinels that monitor the master.";
    metrics.gauge("sentinel_master_sentinels", help, &labels[..2], sentinels);
    true
}

/// Collects the settings, sentinels and replicas of each master.
pub(super) async fn collect_masters(
    client: &mut RedisClient,
    metrics: &mut RedisMetrics<'_>,
) -> Result<(), RespError> {
    let masters = client.execute(&[b"SENTINEL", b"MASTERS"]).await?;
    for master in masters.list() {
        let get = |name: &str| master.get(name).and_then(RespReply::text);
        let (Some(name), Some(ip), Some(port)) = (get("name"), get("ip"), get("port")) else {
            continue;
        };
        let address = format!("{ip}:{port}");
        let labels = [("master_name", &*name), ("master_address", &*address)];
        let number = |name: &str| {
            master
                .get(name)
                .and_then(RespReply::number)
                .unwrap_or_default()
        };
        for (metric, help, value) in [
            (
                "sentinel_master_setting_ckquorum",
                "Number of sentinels that must agree that the master is down.",
                number("quorum"),
            ),
            (
                "sentinel_master_setting_failover_timeout",
                "Failover timeout, in milliseconds.",
                number("failover-timeout"),
            ),
            (
                "sentinel_master_setting_parallel_syncs",
                "Number of replicas that are reconfigured in parallel after a failover.",
                number("parallel-syncs"),
            ),
            (
                "sentinel_master_setting_down_after_milliseconds",
                "Time without a reply after which the master is down, in milliseconds.",
                number("down-after-milliseconds"),
            ),
            (
                "sentinel_master_config_epoch",
                "Configuration epoch of the master.",
                number("config-epoch"),
            ),
            (
                "sentinel_master_last_ok_ping_reply_seconds",
                "Seconds since the master's last valid reply to a PING.",
                number("last-ok-ping-reply") / 1e3,
            ),
        ] {
            metrics.gauge(metric, help, &labels, value);
        }

        let quorum_check = client
            .execute(&[b"SENTINEL", b"CKQUORUM", name.as_bytes()])
            .await;
        let (has_quorum, message) = match quorum_check {
            Ok(reply) => (1.0, reply.text().unwrap_or_default()),
            Err(RespError::Refused(reason)) => (0.0, reason),
            Err(broken) => return Err(broken),
        };
        metrics.gauge(
            "sentinel_master_ckquorum_status",
            "Whether enough sentinels are reachable for a failover.",
            &[("master_name", &name), ("message", &message)],
            has_quorum,
        );

        let sentinels = count_healthy(client, b"SENTINELS", &name).await?;
        let replicas = count_healthy(client, b"SLAVES", &name).await?;
        let help = "Number of healthy sentinels for the master, including this one.";
        metrics.gauge(
            "sentinel_master_ok_sentinels",
            help,
            &labels,
            sentinels + 1.0,
        );
        let help = "Number of healthy replicas of the master.";
        metrics.gauge("sentinel_master_ok_slaves", help, &labels, replicas);
    }
    Ok(())
}

/// Counts a master's sentinels or replicas that are not flagged as down.
async fn count_healthy(
    client: &mut RedisClient,
    of: &[u8],
    master: &str,
) -> Result<f64, RespError> {
    let all = client
        .execute(&[b"SENTINEL", of, master.as_bytes()])
        .await?;
    let flags = all.list().iter().filter_map(|one| one.get("flags")?.text());
    let count_healthy =
        flags.filter(|flags| !flags.contains("o_down") && !flags.contains("s_down"));
    Ok(count_healthy.count() as f64)
}
