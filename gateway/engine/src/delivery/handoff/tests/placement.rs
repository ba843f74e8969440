//! The choice of the member that receives a queue.

use super::*;
use crate::batch::QueueLocation;

#[tokio::test]
async fn queue_goes_to_a_member_with_room_for_all_of_it() {
    let directory = tempfile::tempdir().unwrap();
    let [source, full, also_full, empty] = open_nodes(directory.path());
    for node in [&full, &also_full] {
        node.fill("loki.write.own/logs/", 10 * CHUNK).await;
    }
    for tenant in 0..8 {
        source.fill(&format!("{QUEUE}{tenant}"), 100).await;
    }

    let target = faulty_target(&[&full, &also_full, &empty], |_, _| Fault::None);
    assert!(source.hand_off(&target).await.errors.is_empty());
    assert_eq!(empty.records(EXPORTER).len(), 800);
}

#[tokio::test]
async fn related_queues_stay_together_while_others_are_spread() {
    const TENANTS: usize = 24;
    let directory = tempfile::tempdir().unwrap();
    let [source, one, other] = open_nodes(directory.path());
    let (_, mut key) = QueueKey::parse(QUEUE).unwrap();
    for tenant in 0..TENANTS {
        key.tenant = crate::batch::Tenant::new(&tenant.to_string()).unwrap();
        for location in [
            QueueLocation::First,
            QueueLocation::Parked(1),
            QueueLocation::Inherited(7),
        ] {
            source.fill(&key.queue_name(EXPORTER, location), 70).await;
        }
    }

    let target = faulty_target(&[&one, &other], |_, _| Fault::None);
    assert!(hand_off_paused(&source, &target).await.errors.is_empty());
    let tenants = [one, other].map(|node| {
        let queues = node.services.wal().queues();
        let keys = queues
            .iter()
            .filter_map(|stats| QueueKey::parse(&stats.name));
        let tenants: std::collections::HashSet<_> = keys.map(|(_, key)| key.tenant).collect();
        tenants.len()
    });
    assert!(tenants[0] > 0 && tenants[1] > 0, "{tenants:?}");
    assert_eq!(tenants[0] + tenants[1], TENANTS);
}

#[tokio::test]
async fn member_that_hangs_at_the_offer_gets_no_data() {
    let directory = tempfile::tempdir().unwrap();
    let [source, hanging, healthy] = open_nodes(directory.path());
    for tenant in 0..12 {
        source.fill(&format!("{QUEUE}{tenant}"), 1).await;
    }

    let target = faulty_target(&[&hanging, &healthy], |node, _| match node {
        0 => Fault::HangAfterCommit,
        _ => Fault::None,
    });
    let summary = hand_off_within(&source, &target, Duration::from_secs(10)).await;
    assert!(summary.errors.is_empty(), "{summary:?}");
    assert_eq!(healthy.records(EXPORTER).len(), 12);
}
