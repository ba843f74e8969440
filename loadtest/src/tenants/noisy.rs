//! The refusals and latency of five quiet tenants while a sixth misbehaves.

use std::time::Duration;

use tokio::time::sleep;

use super::{
    TargetRow, TenantOptions,
    clients::{ClientGroup, LARGE_REQUEST, SMALL_REQUEST, log_requests},
    gateway::{BACKEND, NOISY, TenantConfig, others_are_delivered, verify_delivery},
    percent_above,
};
use crate::{CheckLevel, Error};

/// The usual rate of every tenant, in log records per second.
const SHARE: u32 = 1000;

/// A flood is this many times the tenant's share.
const FLOOD_FACTOR: f64 = 50.0;

/// Periods with and without the fault alternate this often, so that drift affects both alike.
const ROUNDS: u32 = 3;

/// Time for the first logins, and for the queues to be created.
const WARM_UP: Duration = Duration::from_secs(1);

/// How the noisy tenant misbehaves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NoisyFault {
    Flood,
    HungBackend,
    SlowUploads,
    WrongPassword,
}

pub(super) async fn run(fault: NoisyFault, options: &TenantOptions) -> Result<TargetRow, Error> {
    let config = TenantConfig {
        noisy_limit: (fault == NoisyFault::Flood).then_some(SHARE),
        ..TenantConfig::default()
    };
    let test_bed = &config
        .start(&options.gateway, &[], CheckLevel::Skim)
        .await?;
    let backend = test_bed.backend(BACKEND)?;
    let rate = f64::from(SHARE);
    let [small, large] = [SMALL_REQUEST, LARGE_REQUEST].map(|items| log_requests(items, 1));
    let [mut baseline, mut noisy, mut before, mut during] = <[ClientGroup; 4]>::default();

    baseline.start_quiet(test_bed, &small, rate);
    baseline.start_noisy(test_bed, &small, rate);
    sleep(WARM_UP).await;
    baseline.stop().await?;

    for _ in 0..ROUNDS {
        baseline.start_noisy(test_bed, &small, rate);
        before.start_quiet(test_bed, &small, rate);
        sleep(options.duration / ROUNDS).await;
        before.stop().await?;
        match fault {
            NoisyFault::Flood => noisy.start_noisy(test_bed, &large, (FLOOD_FACTOR - 1.0) * rate),
            NoisyFault::HungBackend => backend.hang_tenant(Some(NOISY)),
            NoisyFault::SlowUploads => noisy.start_slow_uploads(test_bed),
            NoisyFault::WrongPassword => noisy.start_wrong_password(test_bed, &small),
        }
        during.start_quiet(test_bed, &small, rate);
        sleep(options.duration / ROUNDS).await;
        during.stop().await?;
        if !others_are_delivered(test_bed).await {
            return Err(Error::new(
                "the noisy tenant blocked delivery for the others",
            ));
        }
        noisy.stop().await?;
        baseline.stop().await?;
        backend.hang_tenant(None);
        verify_delivery(test_bed).await?;
    }

    let (scenario, has_occurred) = match fault {
        NoisyFault::Flood => ("at 50 times its limit", noisy.sent().refusals > 0),
        NoisyFault::HungBackend => ("with a hung backend", backend.counts().hung > 0),
        // An upload that ends early is an error.
        NoisyFault::SlowUploads => ("with slow uploads", true),
        NoisyFault::WrongPassword => ("with a wrong password", noisy.sent().refused > 0),
    };
    if !has_occurred {
        return Err(Error::new(format!(
            "no request of the tenant {scenario} failed"
        )));
    }

    let refused = during.failed_attempts();
    let requests = during.sent().requests;
    let before = before.p99();
    let during = during.p99();
    let increase = percent_above(before.as_secs_f64(), during.as_secs_f64());
    Ok(TargetRow {
        scenario: format!("One tenant {scenario}"),
        measured: format!(
            "others: {refused} of {requests} refused, p99 {before:.2?} to {during:.2?} ({increase:+.0}%)"
        ),
        target: "0 refused, p99 up by less than 20%",
        is_met: Some(refused == 0 && increase < 20.0),
    })
}
