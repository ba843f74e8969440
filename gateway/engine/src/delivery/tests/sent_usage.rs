//! What the usage of a tenant counts as sent.

use super::*;
use crate::batch::SignalUsage;

fn sent(rig: &DeliveryFixture) -> SignalUsage {
    let usage = rig.services.tenants().usage();
    usage["a"].sent[0].totals.get(Signal::Logs.into())
}

#[test]
fn retry_and_replay_count_each_item_once() {
    clock::run(async {
        let backend = ScriptedBackend::with_verdicts([
            DeliveryVerdict::unanswered("timed out"),
            DeliveryVerdict::partial_success(25, "too old"),
        ]);
        let mut rig = DeliveryFixture::new(&backend, settings());
        let body = logs(1..101);
        let bytes = body.len() as u64;
        rig.submit("a", body, 100).await.unwrap();
        rig.run();
        rig.drained("a").await;
        assert_eq!((sent(&rig).items, sent(&rig).bytes), (75, bytes * 3 / 4));

        let letters = DeadLetters::new(rig.services.wal().clone());
        let all = DeadLetterSelection::default();
        letters.replay(&all).await.unwrap();
        rig.drained("a").await;
        assert_eq!((sent(&rig).items, backend.attempts().len()), (100, 3));
        rig.end().await;
    });
}

#[test]
fn destination_without_a_queue_counts_only_accepted_items() {
    clock::run(async {
        let backend = ScriptedBackend::with_verdicts([
            busy_verdict(),
            DeliveryVerdict::partial_success(4, "too old"),
        ]);
        let settings = DeliverySettings {
            queue: None,
            ..settings()
        };
        let rig = DeliveryFixture::new(&backend, settings);
        rig.submit("a", logs(1..11), 10).await.unwrap_err();
        rig.submit("a", logs(1..11), 10).await.unwrap();
        assert_eq!(sent(&rig).items, 6);
        rig.end().await;
    });
}
