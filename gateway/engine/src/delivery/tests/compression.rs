//! Compression for the WAL changes neither the requests to a backend, nor what a queue's size admits.

use super::*;
use crate::delivery::OnFull;

const RECORD_ITEMS: u64 = 1000;

/// A body that cannot be compressed.
pub(super) fn random_body(length: usize) -> Bytes {
    let mut body = vec![0; length];
    rand::fill(&mut body[..]);
    body.into()
}

fn record_body(number: u64) -> Bytes {
    logs((1..=RECORD_ITEMS).map(|item| number * RECORD_ITEMS + item))
}

#[test]
fn compressed_records_are_merged_like_uncompressed_ones() {
    for codec in Codec::ALL {
        clock::run(async {
            let backend = ScriptedBackend::with_verdicts([]);
            let mut rig = DeliveryFixture::new(
                &backend,
                DeliverySettings {
                    codec,
                    ..settings()
                },
            );
            let bodies = Vec::from_iter((0..5).map(record_body));
            for body in &bodies {
                rig.submit("", body.clone(), RECORD_ITEMS).await.unwrap();
            }
            let merged = bodies.concat();
            assert!(rig.stats("").bytes < merged.len() as u64 * 3 / 4);

            rig.run();
            rig.drained("").await;
            let requests = std::mem::take(&mut *backend.requests.lock());
            let expected = OtlpPayload::plain(Signal::Logs, 0, merged.into());
            let expected = crate::batch::OtlpFrame::recompress(&[expected.frame().clone()], codec);
            assert_eq!(requests.len(), 1, "{codec}");
            let frame = &requests[0].frame;
            let expected = expected.unwrap();
            assert!(
                frame.bytes.len() <= expected.len() + expected.len() / 100,
                "{codec}"
            );
            assert_eq!(backend.taken(), Vec::from_iter(1..=5 * RECORD_ITEMS));
            rig.end().await;
        });
    }
}

#[test]
fn verbatim_request_is_stored_as_it_arrived() {
    for size in [QueueSize::Unbounded, QueueSize::Bytes(1 << 20)] {
        clock::run(async {
            let mut settings = settings();
            settings.queue.as_mut().unwrap().size = size;
            let rig = DeliveryFixture::new(&ScriptedBackend::with_verdicts([]), settings);
            let body = record_body(0);
            let batch = Batch {
                context: BatchContext::default(),
                payload: OtlpPayload::verbatim(Signal::Logs, RECORD_ITEMS, body.clone()).into(),
            };
            let intake = Intake::new(&rig.ctx);
            intake.submit(&*rig.sender, batch).await.unwrap();
            assert!(rig.stats("").bytes > body.len() as u64);
            rig.end().await;
        });
    }
}

#[test]
fn size_in_bytes_admits_the_same_data_however_well_it_compresses() {
    const LENGTH: usize = 20_000;
    let [dense, sparse] = [random_body(LENGTH), vec![0; LENGTH].into()];
    for on_full in [OnFull::Refuse, OnFull::DropOldest] {
        for (first, later) in [(&sparse, &sparse), (&sparse, &dense), (&dense, &sparse)] {
            clock::run(async {
                let mut settings = settings();
                let queue = settings.queue.as_mut().unwrap();
                queue.size = QueueSize::Bytes(20 * LENGTH as u64);
                queue.budget.on_full = on_full;
                let rig = DeliveryFixture::new(&ScriptedBackend::with_verdicts([]), settings);

                for number in 0..20 {
                    let body = if number < 5 { first } else { later };
                    rig.submit("", body.clone(), 1).await.unwrap();
                    assert_eq!(rig.stats("").records, number + 1, "{on_full:?}");
                }
                if on_full == OnFull::Refuse {
                    let refusal = rig.submit("", later.clone(), 1).await.unwrap_err();
                    assert_eq!(refusal.reason, "queue_full");
                }
                for _ in 0..60 {
                    let is_accepted = rig.submit("", later.clone(), 1).await.is_ok();
                    assert_eq!(is_accepted, on_full == OnFull::DropOldest);
                }
                // The WAL evicts an eighth of the size at once.
                let records = rig.stats("").records;
                assert!((18..=20).contains(&records), "{on_full:?} {records}");
                rig.end().await;
            });
        }
    }
}
