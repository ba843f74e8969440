//! Derives the component, the traffic and the events from a seed.

use std::{fmt, time::Duration};

use rand::{Rng, SeedableRng, rngs::StdRng, seq::SliceRandom};

use super::{
    nodes::Deployment,
    pipeline::{Component, Marker, Pipeline},
};

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Event {
    Reload,
    /// SIGTERM and a restart.
    Stop,
    /// SIGKILL and a restart.
    Kill,
    Join,
    /// SIGTERM without a restart.
    Leave,
    Decommission,
}

/// Both tenants send items, and then an event happens.
pub(super) struct Step {
    /// The number of items in each request.
    pub(super) items: u64,
    /// Whether further items have their first part sent before the event, and the second after it.
    pub(super) splits_items: bool,
    /// Selects the node that receives the requests.
    pub(super) entry_node: usize,
    pub(super) has_outage: bool,
    /// The time between the requests and the event.
    pub(super) pause: Duration,
    pub(super) event: Event,
    /// Selects the node that the event stops.
    pub(super) node: usize,
    /// The configuration after the event.
    pub(super) pipeline: Pipeline,
}

pub(super) struct Plan {
    pub(super) is_clustered: bool,
    /// The configuration at the start.
    pub(super) pipeline: Pipeline,
    pub(super) steps: Vec<Step>,
}

impl Plan {
    pub(super) fn new(seed: u64) -> Self {
        let mut rng = StdRng::seed_from_u64(seed);
        let count = Component::ALL.len() as u64;
        let component = Component::ALL[(seed % count) as usize];
        let is_clustered = seed / count % 2 == 1;
        let events = events(component, is_clustered, &mut rng);

        let mut pipeline = Pipeline::new(component);
        let initial = pipeline.clone();
        let mut steps = Vec::new();
        for (index, &event) in events.iter().enumerate() {
            let is_restart = matches!(event, Event::Stop | Event::Kill);
            let is_edited = event == Event::Reload || is_restart && rng.random_ratio(2, 3);
            if is_edited {
                edit(&mut pipeline, index + 1, &mut rng);
            }
            let splits_items = match component {
                Component::TailSampling => true,
                // An output of two inputs has no single configuration to be checked against.
                Component::Aggregate => !is_edited,
                // Unpaired spans are in memory, and only move to another member.
                Component::ServiceGraph => {
                    !is_edited && !is_restart && !events[index..].contains(&Event::Kill)
                }
                Component::Interval | Component::SpanMetrics | Component::Multiline => false,
            };
            let pause = rng.random_ratio(1, 3).then(|| rng.random_range(0..1500));
            steps.push(Step {
                items: rng.random_range(1..=12),
                splits_items,
                entry_node: rng.random_range(0..6),
                has_outage: rng.random_ratio(1, 4),
                pause: Duration::from_millis(pause.unwrap_or(0)),
                event,
                node: rng.random_range(0..6),
                pipeline: pipeline.clone(),
            });
        }
        Self {
            is_clustered,
            pipeline: initial,
            steps,
        }
    }
}

fn events(component: Component, is_clustered: bool, rng: &mut StdRng) -> Vec<Event> {
    let mut events = vec![Event::Reload; 4];
    if is_clustered {
        // After a member crashes, its aggregated totals restart from zero on the others.
        let may_crash = component != Component::Aggregate && rng.random();
        events.extend([Event::Join, Event::Leave, Event::Decommission]);
        events.push(if may_crash { Event::Kill } else { Event::Stop });
    } else {
        events.extend([Event::Reload, Event::Stop, Event::Stop, Event::Kill]);
    }

    loop {
        events.shuffle(rng);
        // A crash excuses duplicates of all earlier items, so most items must come after it.
        let has_late_crash = events[events.len() / 2..].contains(&Event::Kill);
        if !has_late_crash && (!is_clustered || keeps_a_member_running(&events)) {
            return events;
        }
    }
}

fn keeps_a_member_running(events: &[Event]) -> bool {
    let mut members = Deployment::INITIAL_MEMBERS;
    for event in events {
        match event {
            Event::Reload => {}
            Event::Join => members += 1,
            _ if members == 1 => return false,
            Event::Leave | Event::Decommission => members -= 1,
            Event::Stop | Event::Kill => {}
        }
    }
    true
}

/// Adds a marker, or else changes it, removes it or moves it across the component.
fn edit(pipeline: &mut Pipeline, version: usize, rng: &mut StdRng) {
    let name = if rng.random() { 'a' } else { 'b' };
    let Pipeline { before, after, .. } = pipeline;
    let position = |markers: &[Marker]| markers.iter().position(|marker| marker.name == name);
    let (index, own, other) = match (position(before), position(after)) {
        (Some(index), _) => (index, before, after),
        (_, Some(index)) => (index, after, before),
        (None, None) => {
            let side = if rng.random() { before } else { after };
            side.push(Marker { name, version });
            return;
        }
    };
    match rng.random_range(0..4) {
        0 => own[index].version = version,
        1 => _ = own.remove(index),
        _ => other.push(own.remove(index)),
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}", self.pipeline)?;
        for step in &self.steps {
            let outage = if step.has_outage { " in an outage" } else { "" };
            write!(
                formatter,
                "\n  {} items per request, {:?} after {:?}{outage}: {}",
                step.items, step.event, step.pause, step.pipeline
            )?;
        }
        Ok(())
    }
}
