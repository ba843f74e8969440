//! Scenarios in which a backend rejects native histograms.

use tokio::time::sleep;

use super::{
    MINUTE, SECOND,
    backend::{BackendBehaviour, BackendProtocol, FailureMode, HISTOGRAM_SERIES},
    gateway::list_dead_letters,
    run_cases,
    scenarios::{MIMIR, PROMETHEUS, drain, start},
};

#[test]
fn rejected_histograms_are_capped_and_cost_no_float_sample() {
    let failures = [
        FailureMode::HistogramsDisabled,
        FailureMode::Status(400),
        FailureMode::Status(422),
    ];
    let cases = failures.map(|failure| [(failure, false), (failure, true)]);
    run_cases("case", cases.concat(), async |(on_poison, merges)| {
        let behaviour = BackendBehaviour {
            on_poison,
            ..PROMETHEUS
        };
        let (mut gateway, _) = start(BackendProtocol::RemoteWrite, behaviour, merges);
        for _ in 0..20 {
            let series = (0..200).map(|index| match index % 10 {
                0 => HISTOGRAM_SERIES.start + index,
                _ => index,
            });
            let is_histogram = |series| HISTOGRAM_SERIES.contains(&series);
            gateway.submit(0, series, is_histogram).await;
            sleep(SECOND / 10).await;
        }
        drain(&gateway).await;

        assert_eq!(gateway.missing(0), [].into());
        assert_eq!(gateway.totals(0).delivered, 3600);
        assert_eq!(gateway.totals(0).dropped_for("dead_lettered"), 400);
        let letters = list_dead_letters(&gateway.services, 0).await;
        assert!(!letters.is_empty() && letters.iter().all(|letter| letter.is_capped));
        gateway.stop().await;
    });
}

#[test]
fn float_sample_whose_error_a_histogram_hides_is_not_capped() {
    // The last float series is over the limit in the second case.
    let cases = [(20, 1), (21, 5)];
    run_cases("case", cases, async |(floats, uncapped)| {
        let behaviour = BackendBehaviour {
            series_max: Some(20),
            ..MIMIR
        };
        let (mut gateway, _) = start(BackendProtocol::RemoteWrite, behaviour, false);
        for _ in 0..5 {
            let series = [HISTOGRAM_SERIES.start].into_iter().chain(0..floats);
            gateway.submit(0, series, |_| false).await;
            drain(&gateway).await;
        }

        let letters = list_dead_letters(&gateway.services, 0).await;
        let capped = letters.iter().filter(|letter| letter.is_capped);
        let sizes: Vec<_> = capped
            .map(|letter| letter.request_items.unwrap_or(letter.items))
            .collect();
        assert_eq!(sizes, [1; 4]);
        assert_eq!(letters.len() - sizes.len(), uncapped);
        gateway.stop().await;
    });
}

#[test]
fn float_samples_pass_histograms_that_keep_failing() {
    run_cases("status", [500, 503], async |status| {
        let behaviour = BackendBehaviour {
            on_poison: FailureMode::Status(status),
            ..PROMETHEUS
        };
        let (mut gateway, _) = start(BackendProtocol::RemoteWrite, behaviour, true);
        let series = (0..500).flat_map(|index| [index, HISTOGRAM_SERIES.start + index]);
        let is_histogram = |series| HISTOGRAM_SERIES.contains(&series);
        gateway.submit(0, series, is_histogram).await;
        sleep(MINUTE).await;

        assert_eq!(gateway.missing(0), [].into());
        gateway.stop().await;
    });
}

#[test]
fn histograms_that_are_out_of_order_are_not_capped() {
    run_cases("merges", [false, true], async |merges| {
        let (mut gateway, backend) = start(BackendProtocol::RemoteWrite, PROMETHEUS, merges);
        let series = HISTOGRAM_SERIES.start;
        backend.state().newest.insert((0, series), 5000);
        gateway.submit(0, [series], |_| false).await;
        drain(&gateway).await;

        let letters = list_dead_letters(&gateway.services, 0).await;
        let capped: Vec<bool> = letters.iter().map(|letter| letter.is_capped).collect();
        assert_eq!(capped, [false]);
        gateway.stop().await;
    });
}
