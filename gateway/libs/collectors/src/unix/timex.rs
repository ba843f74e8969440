//! Collects the kernel's clock synchronization state from `adjtimex`.

use std::{io, sync::atomic::Ordering};

use rtime_clock::adjtime::{Timex, adjtimex};

use super::{CollectError, UnixCollector};
use crate::{files::count, page::ExpositionWriter};

/// The state of an unsynchronized clock (`TIME_ERROR`).
const NOT_SYNCHRONIZED: i32 = 5;

/// The status bit that switches units from microseconds to nanoseconds (`STA_NANO`).
const NANOSECONDS: i32 = 0x2000;

/// Frequencies are in parts per million with a 16-bit fraction.
const PARTS: f64 = 1e6 * 65536.0;

/// Some virtual machines report an offset that has overflowed 32 bits (4.29 s). Real offsets are at
/// most half a second.
const OFFSET_MAX: f64 = 4.0;

pub(super) fn collect_timex(
    unix: &UnixCollector,
    page: &mut ExpositionWriter,
) -> Result<(), CollectError> {
    // With no mode bits set, the call only reads.
    let mut timex = Timex::new();
    match adjtimex(&mut timex) {
        Ok(state) => {
            write_metrics(unix, &timex, state, page);
            Ok(())
        }
        // Some sandboxes block the system call even for reading.
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Err(CollectError::NoData),
        Err(error) => Err(CollectError::Failed(format!("adjtimex failed: {error}"))),
    }
}

fn write_metrics(unix: &UnixCollector, timex: &Timex, state: i32, page: &mut ExpositionWriter) {
    let clock = &timex.0;
    let unit = match clock.status & NANOSECONDS {
        0 => 1e6,
        _ => 1e9,
    };
    let offset = clock.offset as f64 / unit;
    let overflow = u64::from(offset.abs() > OFFSET_MAX);
    let overflows = overflow + unix.clock_overflows.fetch_add(overflow, Ordering::Relaxed);

    let gauges = [
        (
            "sync_status",
            "Whether the clock is synchronized.",
            f64::from(u8::from(state != NOT_SYNCHRONIZED)),
        ),
        (
            "offset_seconds",
            "Offset between the clock and its reference in seconds.",
            offset,
        ),
        (
            "frequency_adjustment_ratio",
            "Factor by which the clock frequency is adjusted.",
            1.0 + clock.freq as f64 / PARTS,
        ),
        (
            "maxerror_seconds",
            "Maximum clock error in seconds.",
            clock.maxerror as f64 / 1e6,
        ),
        (
            "estimated_error_seconds",
            "Estimated clock error in seconds.",
            clock.esterror as f64 / 1e6,
        ),
        (
            "status",
            "Status bits of the clock.",
            f64::from(clock.status),
        ),
        (
            "loop_time_constant",
            "Time constant of the phase-locked loop.",
            clock.constant as f64,
        ),
        (
            "tick_seconds",
            "Interval between clock ticks in seconds.",
            clock.tick as f64 / 1e6,
        ),
        (
            "pps_frequency_hertz",
            "Frequency offset derived from the pulse-per-second (PPS) signal.",
            clock.ppsfreq as f64 / PARTS,
        ),
        (
            "pps_jitter_seconds",
            "Jitter of the PPS signal in seconds.",
            clock.jitter as f64 / unit,
        ),
        (
            "pps_shift_seconds",
            "Length of the PPS calibration interval.",
            f64::from(clock.shift),
        ),
        (
            "pps_stability_hertz",
            "Frequency stability of the PPS signal.",
            clock.stabil as f64 / PARTS,
        ),
        (
            "tai_offset_seconds",
            "Offset between TAI and UTC in seconds.",
            f64::from(clock.tai),
        ),
    ];
    for (name, help, value) in gauges {
        page.gauge(&format!("node_timex_{name}"), help, &[], value);
    }

    let counters = [
        (
            "offset_overflow_total",
            "Number of implausible offsets reported by the kernel.",
            count(overflows),
        ),
        (
            "pps_jitter_total",
            "Number of times the PPS jitter limit was exceeded.",
            clock.jitcnt as f64,
        ),
        (
            "pps_calibration_total",
            "Number of PPS calibration intervals.",
            clock.calcnt as f64,
        ),
        (
            "pps_error_total",
            "Number of PPS calibration errors.",
            clock.errcnt as f64,
        ),
        (
            "pps_stability_exceeded_total",
            "Number of times the PPS stability limit was exceeded.",
            clock.stbcnt as f64,
        ),
    ];
    for (name, help, value) in counters {
        page.counter(&format!("node_timex_{name}"), help, &[], value);
    }
}

#[cfg(test)]
mod tests {
    use protos::prometheus::exposition::Exposition;

    use super::*;

    fn collect_from_files(unix: &UnixCollector, timex: &Timex, state: i32) -> String {
        let mut exposition = Exposition::new();
        write_metrics(
            unix,
            timex,
            state,
            &mut ExpositionWriter::new(&mut exposition),
        );
        exposition.finish()
    }

    #[test]
    fn units_follow_the_nano_status_bit() {
        let unix = UnixCollector::default();
        let mut timex = Timex::new();
        timex.0.offset = -1_500_000;
        timex.0.freq = 65536 * 100;
        timex.0.maxerror = 16_000_000;
        timex.0.status = NANOSECONDS;
        let text = collect_from_files(&unix, &timex, 0);
        for line in [
            "node_timex_sync_status 1\n",
            "node_timex_offset_seconds -0.0015\n",
            "node_timex_frequency_adjustment_ratio 1.0001\n",
            "node_timex_maxerror_seconds 16\n",
            "node_timex_offset_overflow_total 0\n",
        ] {
            assert!(text.contains(line), "{line} is missing in {text}");
        }
        timex.0.status = 0x40;
        timex.0.offset = 4_294_967;
        let text = collect_from_files(&unix, &timex, NOT_SYNCHRONIZED);
        for line in [
            "node_timex_sync_status 0\n",
            "node_timex_offset_seconds 4.294967\n",
            "node_timex_offset_overflow_total 1\n",
            "node_timex_status 64\n",
        ] {
            assert!(text.contains(line), "{line} is missing in {text}");
        }
    }
}
