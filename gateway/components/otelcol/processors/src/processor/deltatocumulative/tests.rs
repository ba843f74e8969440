//! Tests with an output that is sometimes full.

use std::sync::atomic::Ordering;

use engine::{batch::MemoryBudget, services::Services, telemetry::LogHandle};
use support::testing::decode;

use super::{
    super::points::{CUMULATIVE, DELTA, RecordingOutput, gauge, metrics, point, sum},
    *,
};

#[tokio::test]
async fn deltas_are_accumulated() {
    let services = Services::new(MemoryBudget::new(1 << 20), LogHandle::start());
    let ctx = ComponentContext::alone("otelcol.processor.deltatocumulative.x", services);
    let output = Arc::<RecordingOutput>::default();
    let component = |arguments: &str| {
        let arguments: Arguments = decode(&format!("{arguments}\noutput {{ }}")).unwrap();
        Component::new(&arguments, ctx.clone(), output.clone())
    };
    let send = async |to: &Component, points: &[(&str, i64, u64)]| {
        let increment = |(name, value, time): &(&str, i64, u64)| {
            sum(name, DELTA, true, vec![point(&[], *value, *time)])
        };
        let staged = to.consume(metrics(points.iter().map(increment).collect()));
        staged.await?.effects.apply();
        Ok::<String, Refusal>(output.taken.lock().drain(..).collect())
    };
    let first = component("max_streams = 1");
    assert_eq!(send(&first, &[("a", 3, 1)]).await.unwrap(), "a{}=3@1");
    let both = [("b", 1, 2), ("a", 2, 2)];
    assert_eq!(send(&first, &both).await.unwrap(), "a{}=5@2");
    // A refused delta that is retried counts once.
    output.is_full.store(true, Ordering::Relaxed);
    send(&first, &[("a", 4, 3)]).await.unwrap_err();
    output.is_full.store(false, Ordering::Relaxed);
    assert_eq!(send(&first, &[("a", 4, 3)]).await.unwrap(), "a{}=9@3");
    // Totals survive a reload, until they expire.
    let second = component("max_streams = 0");
    let both = [("b", 1, 4), ("a", 1, 4)];
    assert_eq!(send(&second, &both).await.unwrap(), "b{}=1@4 a{}=10@4");
    second.tenants.forget(u64::MAX);
    assert!(second.tenants.tenants().is_empty());
    assert_eq!(send(&second, &[("a", 1, 5)]).await.unwrap(), "a{}=1@5");
    let strict = component("accept_out_of_order = false");
    assert_eq!(send(&strict, &[("a", 2, 5)]).await.unwrap(), "");
    assert_eq!(
        send(&second, &[("a", 2, 5)]).await.unwrap(),
        "a{}=3@1000005"
    );
    // A series that may have been on another node starts from zero.
    let mut returned = metrics(vec![sum("a", DELTA, true, vec![point(&[], 1, 9)])]);
    returned.context.takeover.stale_before = u64::MAX;
    second.consume(returned).await.unwrap();
    assert_eq!(output.taken.lock().remove(0), "a{}=1@9");
    // So does one that was under another routing key.
    let mut rekeyed = metrics(vec![sum("a", DELTA, true, vec![point(&[], 2, 10)])]);
    let key = engine::cluster::RingKey::from_hash(1);
    rekeyed.context.routing = engine::batch::BatchRouting::Key(key);
    rekeyed.context.takeover.key_changed_at = u64::MAX;
    second.consume(rekeyed).await.unwrap();
    assert_eq!(output.taken.lock().remove(0), "a{}=2@10");
    // Other metrics pass through unchanged.
    let others = metrics(vec![
        sum("total", CUMULATIVE, true, vec![point(&[], 3, 1)]),
        gauge("now", vec![point(&[], 5, 1)]),
    ]);
    second.consume(others).await.unwrap();
    let taken = output.taken.lock().concat();
    assert_eq!(taken, "total{}=3@1 now{}=5@1");
}

#[test]
fn zero_max_stale_is_rejected() {
    let error = decode::<Arguments>("max_stale = \"0s\"\noutput { }").unwrap_err();
    assert!(
        error.contains("max_stale must be greater than 0"),
        "{error}"
    );
}
