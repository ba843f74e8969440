//! Tests of which dead letters are capped.

use super::*;
use crate::batch::QueueKind;

#[test]
fn only_a_request_with_few_rejected_items_is_capped() {
    clock::run(async {
        let responses = [(1, "bad value"), (1, "too old"), (2, "bad value"), (20, "")];
        let verdicts =
            responses.map(|(items, error)| DeliveryVerdict::partial_success(items, error));
        let mut rig = DeliveryFixture::new(&ScriptedBackend::with_verdicts(verdicts), settings());
        rig.run();
        for _ in responses {
            rig.submit("a", logs(1..=20), 20).await.unwrap();
            rig.drained("a").await;
        }

        let store = DeadLetters::new(rig.services.wal().clone());
        let mut lists = store.list(&DeadLetterSelection::default()).await.unwrap();
        let mut letters = lists.remove(0).letters;
        letters.sort_by_key(|letter| letter.origin);
        let capped: Vec<_> = letters.iter().map(|letter| letter.is_capped).collect();
        assert_eq!(capped, [true, false, false, false]);
        let is_capped = |name: &str| {
            matches!(
                QueueKind::parse(name),
                QueueKind::DeadLetters {
                    is_capped: true,
                    ..
                }
            )
        };
        let queues = rig.services.wal().queue_names(is_capped);
        assert_eq!(queues, ["dead-letters/@a[capped]/otelcol.exporter.otlp.x"]);
        rig.end().await;
    });
}
