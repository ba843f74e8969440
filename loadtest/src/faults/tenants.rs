//! One tenant floods the gateway until its share of the WAL is full, while its backend hangs, its
//! uploads are slow and some of its clients have a wrong password. Then the gateway is killed.
//!
//! No other tenant may be refused or blocked, and every item must arrive under its own tenant.

use tokio::time::sleep;

use super::{FaultOptions, ScenarioOutcome};
use crate::{
    CheckLevel, Error,
    action::ScenarioAction,
    tenants::{
        clients::{ClientGroup, LARGE_REQUEST, ManyTenants, SMALL_REQUEST, log_requests},
        gateway::{BACKEND, NOISY, TenantConfig, others_are_delivered, wait_until},
    },
    test_bed::TestBed,
};

/// Tenants that send rarely. There are enough of them for the gateway to park their queues.
const OCCASIONAL_TENANTS: usize = 150;

/// The rate of the flood, in log records per second.
const FLOOD_RATE: f64 = 50_000.0;

pub(super) async fn run(
    options: &FaultOptions,
    outcome: &mut ScenarioOutcome,
) -> Result<(), Error> {
    let flags = ["--storage.budget=32MiB"];
    let mut test_bed = TenantConfig::default()
        .start(&options.gateway, &flags, CheckLevel::Verify)
        .await?;
    let [small, large] =
        [SMALL_REQUEST, LARGE_REQUEST].map(|items| log_requests(items, options.seed));
    let occasional = ManyTenants::new(&test_bed, OCCASIONAL_TENANTS);
    for _ in 0..options.count {
        let [mut quiet, mut noisy] = <[ClientGroup; 2]>::default();
        test_bed.backend(BACKEND)?.hang_tenant(Some(NOISY));
        quiet.start_quiet(&test_bed, &small, options.rate);
        noisy.start_noisy(&test_bed, &large, FLOOD_RATE);
        noisy.start_wrong_password(&test_bed, &small);
        noisy.start_slow_uploads(&test_bed);
        let has_occurred = wait_until(|| {
            let sent = noisy.sent();
            sent.refusals > 0 && sent.refused > 0 && test_bed.counts().hung > 0
        });
        outcome.require(has_occurred.await, || {
            format!("not all faults occurred: {:?}", noisy.sent())
        });
        for _ in 0..2 {
            occasional.send(&small, 0..OCCASIONAL_TENANTS).await?;
            sleep(options.duration / 2).await;
        }
        quiet.stop().await?;
        let failed = quiet.failed_attempts();
        outcome.require(failed == 0, || {
            format!("{failed} requests of quiet tenants were refused")
        });
        outcome.require(others_are_delivered(&test_bed).await, || {
            "the noisy tenant blocked delivery for the others".into()
        });
        noisy.stop().await?;

        quiet.start_quiet(&test_bed, &small, options.rate);
        occasional.send(&small, 0..OCCASIONAL_TENANTS).await?;
        test_bed.perform(&ScenarioAction::Kill).await?;
        test_bed.backend(BACKEND)?.hang_tenant(None);
        occasional.send(&small, 0..OCCASIONAL_TENANTS).await?;
        quiet.stop().await?;
        if !wait_until(|| test_bed.outstanding() == 0).await {
            break;
        }
    }
    count_by_tenant(&test_bed, outcome);
    if !outcome.passed() {
        outcome.figure(format!(
            "its files are in {}",
            test_bed.keep_directory().display()
        ));
    }
    Ok(())
}

fn count_by_tenant(test_bed: &TestBed, outcome: &mut ScenarioOutcome) {
    for verdict in test_bed.verdicts() {
        for ((_, tenant), counts) in &verdict.rows {
            let is_complete = counts.acked > 0 && counts.missing + counts.misdelivered == 0;
            let tenant = tenant.as_deref().unwrap_or_default();
            outcome.require(is_complete, || format!("tenant {tenant:?}: {counts:?}"));
        }
        let total = verdict.total();
        outcome.require(verdict.clean(), || format!("all tenants: {total:?}"));
        outcome.figure(format!(
            "{} tenants, {} duplicates",
            verdict.rows.len(),
            total.duplicates
        ));
        outcome.acked += total.acked;
        outcome.total.add(&total);
    }
}
