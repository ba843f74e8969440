//! Requeues the data that a backend rejected during a reverted trial.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::SystemTime,
};

use engine::{
    delivery::{DeadLetterError, DeadLetterSelection, DeadLetters},
    services::Services,
};

use super::snapshot::ID_PREFIX;

/// Replays the dead letters that remote components have written since `start`.
pub(super) async fn replay_since(
    services: &Services,
    start: SystemTime,
) -> Result<(), DeadLetterError> {
    let store = DeadLetters::of_gateway(services);
    let mut ids_by_destination = BTreeMap::<String, BTreeSet<String>>::new();
    let mut scan = store.scan(&DeadLetterSelection::default());
    while let Some((destination, letter)) = scan.next_letter().await? {
        // Replaying a partly stored request would duplicate the stored items.
        let is_whole = letter.items >= letter.body_items();
        if destination.starts_with(ID_PREFIX)
            && letter.refused_at >= start
            && is_whole
            && !letter.needs_confirmation()
        {
            ids_by_destination
                .entry(destination)
                .or_default()
                .insert(letter.id());
        }
    }
    for (destination, ids) in ids_by_destination {
        let selection = DeadLetterSelection {
            component: Some(destination),
            ids,
            ..DeadLetterSelection::default()
        };
        let replayed = store.replay(&selection).await;
        services.queues().rescan();
        replayed?;
    }
    Ok(())
}
