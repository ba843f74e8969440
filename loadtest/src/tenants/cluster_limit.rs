//! The rate that a tenant gets from a cluster if it sends all its traffic to one node.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::{
    TargetRow, TenantOptions,
    clients::{ClientGroup, log_requests},
    gateway::{BACKEND, TenantConfig, verify_delivery},
    percent_above,
};
use crate::{
    CheckLevel, Error,
    cluster::{ClusterLauncher, agree},
    sut::SutAddresses,
    test_bed::TestBed,
};

/// The tenant's limit, and the rate that it sends, in log records per second.
const LIMIT: u32 = 2000;
const OFFERED: f64 = 6000.0;

/// Log records per request.
const ITEMS: usize = 50;

/// The time that the nodes get to divide the limit, and then the length of the measurement.
const PERIOD: Duration = Duration::from_secs(5);

pub(super) async fn run(options: &TenantOptions) -> Result<TargetRow, Error> {
    let config = TenantConfig {
        noisy_limit: Some(LIMIT),
        ..TenantConfig::default()
    };
    let mut launcher = ClusterLauncher::default();
    let mut prepare =
        |node: &SutAddresses| launcher.prepare(&options.gateway, node, &config.text(node));
    let mut test_bed = TestBed::set(1, &[BACKEND], CheckLevel::Skim, &mut prepare).await?;
    for storage in ["data-2", "data-3"] {
        let node = test_bed.wiring().another(storage)?;
        let command = prepare(&node)?;
        test_bed.add_peer(node, command, false).await?;
    }
    test_bed.start_peers().await?;
    agree(&test_bed.admins().collect::<Vec<_>>()).await?;

    let mut client = ClientGroup::default();
    client.start_noisy(&test_bed, &log_requests(ITEMS, 1), OFFERED);
    sleep(PERIOD).await;
    let start = Instant::now();
    let before = client.sent().acked;
    sleep(PERIOD).await;
    let rate = (client.sent().acked - before) as f64 / start.elapsed().as_secs_f64();
    client.stop().await?;
    verify_delivery(&test_bed).await?;
    let deviation = percent_above(f64::from(LIMIT), rate);
    Ok(TargetRow {
        scenario: "Cluster limit, three nodes, all traffic on one".into(),
        measured: format!("{rate:.0} of {LIMIT} items/s accepted ({deviation:+.1}%)"),
        target: "within 10% after 5 s",
        is_met: Some(deviation.abs() <= 10.0),
    })
}
