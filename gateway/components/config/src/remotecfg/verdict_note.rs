//! Describes what a successful trial has shown, and what it could not judge.

use engine::batch::Signal;

use super::{decision::Baseline, period::PeriodSummary, snapshot::ID_PREFIX};

/// The most components that each list names.
const NAMES_MAX: usize = 24;

const WARNINGS_MAX: usize = 3;

pub(super) fn describe_success(baseline: &Baseline, trial: &PeriodSummary) -> String {
    let ratios = Vec::from_iter(Signal::ALL.into_iter().filter_map(|signal| {
        let fraction = baseline.fraction(trial, signal, |rates| rates.volume)?;
        Some(format!("{signal} {:.0}%", fraction * 100.0))
    }));
    let mut parts = vec![if ratios.is_empty() {
        "too little traffic to compare the volume".to_owned()
    } else {
        format!("volume: {}", ratios.join(", "))
    }];

    let mut ends = Vec::from_iter(&trial.ends);
    ends.sort_by_key(|(_, end)| **end);
    let (mut idle, mut irregular) = (Vec::new(), Vec::new());
    for (id, _) in ends {
        let keys = Signal::ALL.map(|signal| (id.clone(), signal));
        let name = id.strip_prefix(ID_PREFIX).unwrap_or(id);
        let is_kept = baseline
            .periods
            .iter()
            .any(|good| good.ends.contains_key(id));
        if keys.iter().all(|key| trial.halves(key) == [0.0; 2]) {
            idle.push(name);
        } else if is_kept
            && keys
                .iter()
                .all(|key| baseline.compare_component(trial, key).is_none())
        {
            irregular.push(name);
        }
    }

    parts.extend(list_names("idle, so not judged", &idle));
    let warnings = baseline.new_problems(trial).into_iter().take(WARNINGS_MAX);
    parts.extend(warnings.map(|(_, problem)| format!("new warning: {}", problem.description)));
    parts.extend(
        trial
            .first_stall()
            .map(|stall| format!("as before, {stall}")),
    );
    parts.extend(list_names(
        "volume too low or irregular to compare",
        &irregular,
    ));
    parts.join("; ")
}

fn list_names(title: &str, names: &[&str]) -> Option<String> {
    let (named, others) = names.split_at(names.len().min(NAMES_MAX));
    let more = match others.len() {
        0 => String::new(),
        count => format!(" and {count} more"),
    };
    (!named.is_empty()).then(|| format!("{title}: {}{more}", named.join(", ")))
}
