//! What a sentinel says of the masters that it watches.

use super::{
    client::Client,
    metrics::Metrics,
    resp::{Error, Reply},
};

/// A field of `INFO`; whether it is one of a sentinel's own.
pub(super) fn field(name: &str, value: &str, metrics: &mut Metrics) -> bool {
    let help = match name {
        "sentinel_masters" => "Masters that the sentinel watches.",
        "sentinel_tilt" => "Whether the sentinel does not trust its own clock, and only watches.",
        "sentinel_running_scripts" => "Scripts that the sentinel runs.",
        "sentinel_scripts_queue_length" => "Scripts that wait until the sentinel runs them.",
        "sentinel_simulate_failure_flags" => "Failures that the sentinel simulates.",
        _ => return master(name, value, metrics),
    };
    metrics.gauge(name, help, &[], value.parse().unwrap_or_default());
    true
}

/// A master: `master0:name=a,status=ok,address=10.0.0.1:6379,slaves=1,sentinels=5`.
fn master(name: &str, value: &str, metrics: &mut Metrics) -> bool {
    let is_one = name
        .strip_prefix("master")
        .is_some_and(|rest| rest.starts_with(|letter: char| letter.is_ascii_digit()));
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
    let help = "Whether a master is well.";
    let is_ok = f64::from(u8::from(status == "ok"));
    metrics.gauge("sentinel_master_status", help, &labels, is_ok);
    let help = "Replicas of a master.";
    metrics.gauge("sentinel_master_slaves", help, &labels[..2], slaves);
    let help = "Sentinels that watch a master.";
    metrics.gauge("sentinel_master_sentinels", help, &labels[..2], sentinels);
    true
}

/// Asks for the masters, and for whoever else watches them.
pub(super) async fn collect(client: &mut Client, metrics: &mut Metrics<'_>) -> Result<(), Error> {
    let masters = client.ask(&[b"SENTINEL", b"MASTERS"]).await?;
    for master in masters.list() {
        let get = |name: &str| master.get(name).and_then(Reply::text);
        let (Some(name), Some(ip), Some(port)) = (get("name"), get("ip"), get("port")) else {
            continue;
        };
        let address = format!("{ip}:{port}");
        let labels = [("master_name", &*name), ("master_address", &*address)];
        let number = |name: &str| master.get(name).and_then(Reply::number).unwrap_or_default();
        for (metric, help, value) in [
            (
                "sentinel_master_setting_ckquorum",
                "Sentinels that must agree that a master is down.",
                number("quorum"),
            ),
            (
                "sentinel_master_setting_failover_timeout",
                "Milliseconds that a failover may take.",
                number("failover-timeout"),
            ),
            (
                "sentinel_master_setting_parallel_syncs",
                "Replicas that turn to a new master at once.",
                number("parallel-syncs"),
            ),
            (
                "sentinel_master_setting_down_after_milliseconds",
                "Milliseconds of silence after which a master is down.",
                number("down-after-milliseconds"),
            ),
            (
                "sentinel_master_config_epoch",
                "Failovers of a master so far.",
                number("config-epoch"),
            ),
            (
                "sentinel_master_last_ok_ping_reply_seconds",
                "Seconds since a master last answered.",
                number("last-ok-ping-reply") / 1e3,
            ),
        ] {
            metrics.gauge(metric, help, &labels, value);
        }

        let asked = client
            .ask(&[b"SENTINEL", b"CKQUORUM", name.as_bytes()])
            .await;
        let (has_quorum, message) = match asked {
            Ok(reply) => (1.0, reply.text().unwrap_or_default()),
            Err(Error::Refused(why)) => (0.0, why),
            Err(broken) => return Err(broken),
        };
        metrics.gauge(
            "sentinel_master_ckquorum_status",
            "Whether enough sentinels are there for a failover.",
            &[("master_name", &name), ("message", &message)],
            has_quorum,
        );

        let sentinels = well(client, b"SENTINELS", &name).await?;
        let replicas = well(client, b"SLAVES", &name).await?;
        let help = "Sentinels that watch a master and are well, this one among them.";
        metrics.gauge(
            "sentinel_master_ok_sentinels",
            help,
            &labels,
            sentinels + 1.0,
        );
        let help = "Replicas of a master that are well.";
        metrics.gauge("sentinel_master_ok_slaves", help, &labels, replicas);
    }
    Ok(())
}

/// Those of a master's sentinels or replicas that nobody takes for down.
async fn well(client: &mut Client, of: &[u8], master: &str) -> Result<f64, Error> {
    let all = client.ask(&[b"SENTINEL", of, master.as_bytes()]).await?;
    let flags = all.list().iter().filter_map(|one| one.get("flags")?.text());
    let well = flags.filter(|flags| !flags.contains("o_down") && !flags.contains("s_down"));
    Ok(well.count() as f64)
}
