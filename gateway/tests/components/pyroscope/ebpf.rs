//! `pyroscope.ebpf` profiling the test process.

use std::{
    hint::black_box,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use test_support::{
    ReceiverGateway, free_port,
    pyroscope::{Pyroscope, ReceivedProfile},
};

/// The CPU time of 20 samples at the default rate. Each component has its own timer, so one can miss
/// a thread that the other has sampled only a few times.
const SAMPLED_NANOSECONDS_MIN: i64 = 20 * 1_000_000_000 / 19;

/// Keeps a CPU busy until `stop` is set.
#[inline(never)]
fn hum(stop: &AtomicBool) {
    let mut count = 0_u64;
    while !stop.load(Ordering::Relaxed) {
        count = black_box(count + 1);
    }
}

#[tokio::test]
async fn process_samples_arrive_with_target_labels() {
    let directory = tempfile::tempdir().unwrap();
    let (pyroscope, address) = Pyroscope::start().await;
    let pid = std::process::id();
    let config = format!(
        "pyroscope.ebpf \"all\" {{
            targets = [{{\"__process_pid__\" = \"{pid}\", \"service_name\" = \"bee\", \"__meta_x\" = \"y\"}}]
            forward_to = [pyroscope.write.out.receiver]
            collect_interval = \"1s\"
            demangle = \"simplified\"
        }}
        pyroscope.ebpf \"hourly\" {{
            targets = [{{\"__process_pid__\" = \"{pid}\", \"service_name\" = \"hourly\"}}]
            forward_to = [pyroscope.write.out.receiver]
            collect_interval = \"1h\"
        }}
        pyroscope.write \"out\" {{
            endpoint {{ url = \"http://{address}\" }}
        }}"
    );
    let stop = Arc::new(AtomicBool::new(false));
    let work = stop.clone();
    let working = std::thread::spawn(move || hum(&work));
    let gateway = ReceiverGateway::start(directory.path(), &config, free_port()).await;
    let labels = format!(
        "__name__=process_cpu,otel.scope.name=corten/pyroscope.ebpf,otel.scope.version={},\
         service_name=bee",
        env!("CARGO_PKG_VERSION")
    );
    let page = "/api/v0/web/components/pyroscope.ebpf.all";
    // If sampling is not permitted, the component must report that.
    let is_forbidden = gateway.page(page).await.contains("perf_event_paranoid");
    if is_forbidden {
        test_skip::skip("perf events are not permitted");
    } else {
        let has_enough_samples = |pyroscope: &Pyroscope| {
            let profiles = pyroscope.stream("", &labels);
            let nanoseconds = profiles.iter().flat_map(|received| match received {
                ReceivedProfile::Pushed(profile)
                    if profile.names(concat!(module_path!(), "::hum")) =>
                {
                    profile.values()
                }
                _ => Vec::new(),
            });
            nanoseconds.sum::<i64>() >= SAMPLED_NANOSECONDS_MIN
        };
        pyroscope.until(has_enough_samples).await;
        assert_eq!(pyroscope.names().len(), 1, "{:?}", pyroscope.names());
        let counted = "pyroscope_ebpf_active_targets{component_id=\"pyroscope.ebpf.all\",component_path=\"/\"} 1";
        assert!(gateway.wait_for_text("/metrics", counted).await);

        // Stopping forwards the incomplete interval.
        gateway.end().await;
        let log = std::fs::read_to_string(directory.path().join("log")).unwrap();
        assert!(!log.contains("panicked"), "{log}");
        assert_eq!(pyroscope.names().len(), 2, "{log}");
    }
    stop.store(true, Ordering::Relaxed);
    working.join().unwrap();
}
