//! `corten fleet wait`: decides whether a deployment pipeline may promote a file.

use std::{
    io::{self, Write},
    process::ExitCode,
    time::Duration,
};

use config::{
    fleet::{EdgeStatus, FleetListing, check_syntax},
    remotecfg::{Revision, messages::RevisionVerdict},
};
use tokio::time::{Instant, sleep, timeout};

use super::fetch_listings;
use crate::{
    cli::FleetWaitOptions,
    commands::{
        CommandError,
        admin::{AdminClient, escape_control},
        write_out,
    },
};

const QUERY_INTERVAL: Duration = Duration::from_secs(2);

/// The exit status at the timeout.
const TIMED_OUT: u8 = 2;

/// The verdict of all canaries, with its description.
#[derive(Debug)]
enum CanaryOutcome {
    Verified(String),
    Failed(String),
    Pending(String),
}

pub(super) async fn wait(options: &FleetWaitOptions) -> Result<ExitCode, CommandError> {
    let file = options.file.display();
    let text = std::fs::read_to_string(&options.file)
        .map_err(|error| format!("cannot read {file}: {error}"))?;
    check_syntax(&text).map_err(|error| format!("{file} {error}"))?;
    let revision = Revision::new(&text).hash;

    let mut progress = "the gateway has not responded".to_owned();
    let verdict = Box::pin(watch_canaries(options, &revision, &mut progress));
    if let Ok(result) = timeout(options.timeout, verdict).await {
        return result.map(|()| ExitCode::SUCCESS);
    }
    writeln!(io::stderr(), "timed out: {}", escape_control(&progress))?;
    Ok(ExitCode::from(TIMED_OUT))
}

/// Queries until there is a verdict, and prints each change of `progress`.
async fn watch_canaries(
    options: &FleetWaitOptions,
    revision: &str,
    progress: &mut String,
) -> Result<(), CommandError> {
    let admin = AdminClient::new(&options.node)?;
    let mut verified_since = None;
    loop {
        // The gateway may be restarting, or may not have loaded the group yet.
        let (outcome, hold) = match fetch_listings(&admin, Some(&options.group)).await {
            Ok(listings) => (judge(&listings, revision), hold_time(&listings)),
            Err(error) => (CanaryOutcome::Pending(error.to_string()), Duration::ZERO),
        };
        let message = match outcome {
            CanaryOutcome::Failed(message) => return Err(escape_control(&message).into()),
            CanaryOutcome::Verified(message) => {
                if verified_since.get_or_insert_with(Instant::now).elapsed() >= hold {
                    return write_out(&format!("{}\n", escape_control(&message)));
                }
                "a gateway node has lost its inventory; waiting for every edge to poll".to_owned()
            }
            CanaryOutcome::Pending(message) => {
                verified_since = None;
                message
            }
        };
        if *progress != message {
            write_out(&format!("{}\n", escape_control(&message)))?;
            *progress = message;
        }
        sleep(QUERY_INTERVAL).await;
    }
}

/// How long a success must last. After a node has stopped, a failed canary may be unlisted until its
/// next poll.
fn hold_time(listings: &[FleetListing]) -> Duration {
    let seconds = listings.iter().filter_map(|listing| {
        let canaries = listing.edges.iter().filter(|edge| edge.is_canary);
        let poll = canaries.filter_map(|edge| edge.poll_seconds).max()?;
        (listing.recorded_seconds <= poll).then_some(poll.saturating_add(1))
    });
    Duration::from_secs(seconds.max().unwrap_or(0))
}

fn judge(listings: &[FleetListing], revision: &str) -> CanaryOutcome {
    let mut verified = 0;
    let mut unverified = 0;
    let mut caveat = String::new();
    let mut pending: Vec<&EdgeStatus> = Vec::new();
    for edge in listings.iter().flat_map(|listing| &listing.edges) {
        match (edge.received_revision == revision).then_some(edge.verdict) {
            Some(RevisionVerdict::Failed) => {
                let EdgeStatus { id, reason, .. } = edge;
                return CanaryOutcome::Failed(format!("{revision} failed on {id}: {reason}"));
            }
            _ if !edge.is_canary => {}
            // An edge that went silent after it received the revision may be its victim.
            None if edge.is_silent || edge.has_stopped => {}
            Some(RevisionVerdict::Verified) => {
                verified += 1;
                if !edge.reason.is_empty() {
                    caveat = format!("; {}: {}", edge.id, edge.reason);
                }
            }
            Some(RevisionVerdict::Loaded | RevisionVerdict::Unreported) => unverified += 1,
            _ => pending.push(edge),
        }
    }

    let counts = format!(
        "canaries of {revision}: {verified} verified, {} pending, {unverified} unverified",
        pending.len()
    );
    let obstacle = match pending.first() {
        Some(edge) if edge.assigned_revision != revision => Some(format!(
            "the gateway serves other content, {}",
            edge.assigned_revision
        )),
        Some(edge) => Some(format!("{} is {}", edge.id, edge.describe())),
        None if verified > 0 => listings.iter().find_map(FleetListing::warning),
        None if unverified > 0 => Some(
            "only Corten with a verify block and an earlier configuration runs a trial".to_owned(),
        ),
        None => {
            Some("no running edge is a canary; check the canary block and its percent".to_owned())
        }
    };
    match obstacle {
        Some(obstacle) => CanaryOutcome::Pending(format!("{counts}; {obstacle}")),
        None => CanaryOutcome::Verified(format!("{counts}{caveat}")),
    }
}

#[cfg(test)]
mod tests {
    use super::{
        RevisionVerdict::{Failed, Inconclusive, Loaded, Pending, Verified},
        *,
    };

    fn canary(received: &str, verdict: RevisionVerdict) -> EdgeStatus {
        EdgeStatus {
            is_canary: true,
            received_revision: received.into(),
            verdict,
            poll_seconds: Some(60),
            ..EdgeStatus::default()
        }
    }

    #[test]
    fn success_needs_a_verified_canary_and_no_open_verdict() {
        let good = || canary("new", Verified);
        let silent = |edge: EdgeStatus| EdgeStatus {
            is_silent: true,
            ..edge
        };
        for (edges, expected) in [
            (vec![], "Pending"),
            (vec![canary("new", Loaded)], "Pending"),
            (vec![canary("old", Verified)], "Pending"),
            (vec![good(), canary("old", Failed)], "Pending"),
            (vec![good(), canary("new", Inconclusive)], "Pending"),
            (vec![good(), silent(canary("new", Pending))], "Pending"),
            (vec![good(), silent(canary("old", Verified))], "Verified"),
            (
                vec![good(), canary("new", Loaded), EdgeStatus::default()],
                "Verified",
            ),
            (vec![good(), silent(canary("new", Failed))], "Failed"),
        ] {
            let listings = [FleetListing {
                edges,
                ..FleetListing::default()
            }];
            let outcome = format!("{:?}", judge(&listings, "new"));
            assert!(outcome.starts_with(expected), "{outcome}: {listings:?}");
        }
    }

    #[test]
    fn success_names_a_canary_whose_volume_was_not_compared() {
        let listings = [FleetListing {
            edges: vec![EdgeStatus {
                id: "store-4".into(),
                reason: "too little traffic".into(),
                ..canary("new", Verified)
            }],
            ..FleetListing::default()
        }];
        let outcome = format!("{:?}", judge(&listings, "new"));
        assert!(outcome.starts_with("Verified"), "{outcome}");
        assert!(outcome.contains("store-4: too little traffic"), "{outcome}");
    }

    #[test]
    fn incomplete_inventory_delays_success() {
        let mut listings = [FleetListing {
            edges: vec![canary("new", Verified)],
            unreachable_nodes: vec!["b".into()],
            ..FleetListing::default()
        }];
        assert!(matches!(judge(&listings, "new"), CanaryOutcome::Pending(_)));
        assert_eq!(hold_time(&listings), Duration::from_secs(61));
        listings[0].recorded_seconds = 61;
        assert_eq!(hold_time(&listings), Duration::ZERO);
    }
}
