//! `corten fleet wait`: decides whether a deployment pipeline may promote a file, or is done.

use std::{
    io::{self, Write},
    process::ExitCode,
    time::Duration,
};

use config::{
    fleet::{EdgeStatus, FleetListing, check_syntax, served_revision},
    remotecfg::messages::RevisionVerdict,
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

/// Alloy does not report its poll interval. This is its default.
const DEFAULT_POLL_SECONDS: u64 = 60;

/// The most edges whose notes a success quotes.
const NOTES_MAX: usize = 3;

/// The edges to wait for.
#[derive(Clone, Copy, PartialEq)]
enum WaitScope {
    Canaries,
    Group,
}

impl WaitScope {
    fn contains(self, edge: &EdgeStatus) -> bool {
        self == Self::Group || edge.is_canary
    }
}

/// The verdict of those edges, with its description.
#[derive(Debug)]
enum WaitOutcome {
    Verified(String),
    Failed(String),
    Pending(String),
}

pub(super) async fn wait(options: &FleetWaitOptions) -> Result<ExitCode, CommandError> {
    let file = options.file.display();
    let text = std::fs::read_to_string(&options.file)
        .map_err(|error| format!("cannot read {file}: {error}"))?;
    check_syntax(&text).map_err(|error| format!("{file} {error}"))?;
    let revision = served_revision(&text).hash;

    let mut progress = "the gateway has not responded".to_owned();
    let verdict = Box::pin(watch_edges(options, &revision, &mut progress));
    if let Ok(result) = timeout(options.timeout, verdict).await {
        return result.map(|()| ExitCode::SUCCESS);
    }
    writeln!(io::stderr(), "timed out: {}", escape_control(&progress))?;
    Ok(ExitCode::from(TIMED_OUT))
}

/// Queries until there is a verdict, and prints each change of `progress`.
async fn watch_edges(
    options: &FleetWaitOptions,
    revision: &str,
    progress: &mut String,
) -> Result<(), CommandError> {
    let admin = AdminClient::new(&options.node)?;
    let scope = if options.all {
        WaitScope::Group
    } else {
        WaitScope::Canaries
    };
    let mut verified_since = None;
    loop {
        // The gateway may be restarting, or may not have loaded the group yet.
        let (outcome, hold) = match fetch_listings(&admin, Some(&options.group)).await {
            Ok(listings) => (
                judge(&listings, revision, scope),
                hold_time(&listings, scope),
            ),
            Err(error) => (WaitOutcome::Pending(error.to_string()), Duration::ZERO),
        };
        let message = match outcome {
            WaitOutcome::Failed(message) => return Err(escape_control(&message).into()),
            WaitOutcome::Verified(message) => {
                if verified_since.get_or_insert_with(Instant::now).elapsed() >= hold {
                    return write_out(&format!("{}\n", escape_control(&message)));
                }
                "a gateway node has lost its inventory; waiting for every edge to poll".to_owned()
            }
            WaitOutcome::Pending(message) => {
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
fn hold_time(listings: &[FleetListing], scope: WaitScope) -> Duration {
    let seconds = listings.iter().filter_map(|listing| {
        let edges = listing.edges.iter().filter(|edge| scope.contains(edge));
        let poll = edges
            .map(|edge| edge.poll_seconds)
            .max()?
            .unwrap_or(DEFAULT_POLL_SECONDS);
        (listing.recorded_seconds <= poll).then_some(poll.saturating_add(1))
    });
    Duration::from_secs(seconds.max().unwrap_or(0))
}

fn judge(listings: &[FleetListing], revision: &str, scope: WaitScope) -> WaitOutcome {
    let mut done: Vec<&EdgeStatus> = Vec::new();
    let mut pending: Vec<&EdgeStatus> = Vec::new();
    let mut absent: Vec<&str> = Vec::new();
    for edge in listings.iter().flat_map(|listing| &listing.edges) {
        match (edge.received_revision == revision).then_some(edge.verdict) {
            Some(RevisionVerdict::Failed) => {
                let EdgeStatus { id, reason, .. } = edge;
                return WaitOutcome::Failed(format!("{revision} failed on {id}: {reason}"));
            }
            _ if !scope.contains(edge) => {}
            // An edge that went silent after it received the revision may be its victim.
            None if edge.is_silent || edge.has_stopped => absent.push(&edge.id),
            // It is about to leave the revision.
            _ if scope == WaitScope::Group && edge.assigned_revision != revision => {
                pending.push(edge)
            }
            Some(
                RevisionVerdict::Verified | RevisionVerdict::Loaded | RevisionVerdict::Unreported,
            ) => done.push(edge),
            _ => pending.push(edge),
        }
    }

    let verified = done
        .iter()
        .filter(|edge| edge.verdict == RevisionVerdict::Verified)
        .count();
    let (noun, is_enough) = match scope {
        WaitScope::Canaries => (
            "canaries",
            verified > 0 || done.iter().any(|edge| edge.has_skipped_trial()),
        ),
        WaitScope::Group => ("edges", !done.is_empty()),
    };
    let mut counts = format!(
        "{noun} of {revision}: {verified} verified, {} pending, {} unverified",
        pending.len(),
        done.len() - verified
    );
    if let Some(first) = absent.first() {
        counts = format!(
            "{counts}, {} silent or stopped (such as {first})",
            absent.len()
        );
    }
    let obstacle = match pending.first() {
        Some(edge) if !edge.content_error.is_empty() => Some(edge.content_error.clone()),
        Some(edge) if edge.assigned_revision != revision => Some(format!(
            "the gateway serves other content, {}, to {}{}",
            edge.assigned_revision,
            if edge.is_canary { "the canary " } else { "" },
            edge.id
        )),
        Some(edge) => Some(format!("{}: {}", edge.id, edge.describe())),
        None if is_enough => listings.iter().find_map(FleetListing::warning),
        None if !done.is_empty() => Some(
            "only Corten with a verify block and an earlier configuration runs a trial".to_owned(),
        ),
        None if scope == WaitScope::Group => Some("the group has no running edge".to_owned()),
        None => Some(
            "no running edge is a canary; check the canary block's ids and percent, or use --all"
                .to_owned(),
        ),
    };
    match obstacle {
        Some(obstacle) => WaitOutcome::Pending(format!("{counts}; {obstacle}")),
        None => WaitOutcome::Verified(add_notes(counts, done)),
    }
}

/// Quotes the unhealthy edges, and then those whose trials left the most unjudged.
fn add_notes(counts: String, mut edges: Vec<&EdgeStatus>) -> String {
    edges.retain(|edge| edge.is_unhealthy || !edge.reason.is_empty());
    edges.sort_by_key(|edge| std::cmp::Reverse((edge.is_unhealthy, edge.reason.len())));
    let mut parts = vec![counts];
    for edge in edges.iter().take(NOTES_MAX) {
        let note = if edge.verdict == RevisionVerdict::Verified && !edge.is_unhealthy {
            edge.reason.clone()
        } else {
            edge.describe()
        };
        parts.push(format!("{}: {note}", edge.id));
    }
    if edges.len() > NOTES_MAX {
        parts.push("`corten fleet status` lists the others".to_owned());
    }
    parts.join("; ")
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
            let outcome = format!("{:?}", judge(&listings, "new", WaitScope::Canaries));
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
        let outcome = format!("{:?}", judge(&listings, "new", WaitScope::Canaries));
        assert!(outcome.starts_with("Verified"), "{outcome}");
        assert!(outcome.contains("store-4: too little traffic"), "{outcome}");
    }

    #[test]
    fn whole_group_must_run_the_revision_and_stay_on_it() {
        let edge = |received: &str, assigned: &str, verdict| EdgeStatus {
            is_canary: false,
            assigned_revision: assigned.into(),
            ..canary(received, verdict)
        };
        for (other, expected) in [
            (edge("new", "new", Verified), "Verified"),
            (edge("new", "new", Loaded), "Verified"),
            (edge("new", "new", Pending), "Pending"),
            (edge("old", "new", Verified), "Pending"),
            (edge("new", "next", Verified), "Pending"),
            (edge("new", "new", Failed), "Failed"),
        ] {
            let listings = [FleetListing {
                edges: vec![edge("new", "new", Loaded), other],
                ..FleetListing::default()
            }];
            let outcome = format!("{:?}", judge(&listings, "new", WaitScope::Group));
            assert!(outcome.starts_with(expected), "{outcome}: {listings:?}");
        }
        assert!(matches!(
            judge(&[], "new", WaitScope::Group),
            WaitOutcome::Pending(_)
        ));
    }

    #[test]
    fn incomplete_inventory_delays_success() {
        let mut listings = [FleetListing {
            edges: vec![canary("new", Verified)],
            unreachable_nodes: vec!["b".into()],
            ..FleetListing::default()
        }];
        assert!(matches!(
            judge(&listings, "new", WaitScope::Canaries),
            WaitOutcome::Pending(_)
        ));
        assert_eq!(
            hold_time(&listings, WaitScope::Canaries),
            Duration::from_secs(61)
        );
        listings[0].recorded_seconds = 61;
        assert_eq!(hold_time(&listings, WaitScope::Canaries), Duration::ZERO);
    }
}
