//! The clock, as the kernel steers it: how far it is from the time that others tell.

use std::{io, sync::atomic::Ordering};

use rtime_clock::adjtime::{Timex, adjtimex};

use super::{Fault, Unix};
use crate::{files::count, page::Page};

/// The state of a clock that nobody sets right (`TIME_ERROR`).
const NOT_SYNCHRONIZED: i32 = 5;

/// The status bit of a clock that counts nanoseconds where others count microseconds (`STA_NANO`).
const NANOSECONDS: i32 = 0x2000;

/// Frequencies are in parts per million, with 16 binary digits behind the point.
const PARTS: f64 = 1e6 * 65536.0;

/// Some virtual machines tell an offset that has lost a digit of 32 bits, which are 4.29 s. The kernel steers half a
/// second at most.
const OFFSET_MAX: f64 = 4.0;

pub(super) fn timex(unix: &Unix, page: &mut Page) -> Result<(), Fault> {
    // Asks, and changes nothing.
    let mut timex = Timex::new();
    match adjtimex(&mut timex) {
        Ok(state) => {
            show(unix, &timex, state, page);
            Ok(())
        }
        // Some sandboxes refuse the question together with the change.
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Err(Fault::Absent),
        Err(error) => Err(Fault::Failed(format!("the kernel's clock: {error}"))),
    }
}

fn show(unix: &Unix, timex: &Timex, state: i32, page: &mut Page) {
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
            "Whether the clock is set right by another.",
            f64::from(u8::from(state != NOT_SYNCHRONIZED)),
        ),
        (
            "offset_seconds",
            "How far the clock is from the one that it follows.",
            offset,
        ),
        (
            "frequency_adjustment_ratio",
            "How much faster the clock is made.",
            1.0 + clock.freq as f64 / PARTS,
        ),
        (
            "maxerror_seconds",
            "How wrong the clock can be.",
            clock.maxerror as f64 / 1e6,
        ),
        (
            "estimated_error_seconds",
            "How wrong the clock is thought to be.",
            clock.esterror as f64 / 1e6,
        ),
        (
            "status",
            "The bits of the clock's status.",
            f64::from(clock.status),
        ),
        (
            "loop_time_constant",
            "How slowly the clock is set right.",
            clock.constant as f64,
        ),
        (
            "tick_seconds",
            "Seconds between two ticks of the clock.",
            clock.tick as f64 / 1e6,
        ),
        (
            "pps_frequency_hertz",
            "The frequency by the pulse of each second.",
            clock.ppsfreq as f64 / PARTS,
        ),
        (
            "pps_jitter_seconds",
            "How unsteady that pulse is.",
            clock.jitter as f64 / unit,
        ),
        (
            "pps_shift_seconds",
            "For how long that pulse is measured.",
            f64::from(clock.shift),
        ),
        (
            "pps_stability_hertz",
            "How much the frequency by that pulse changes.",
            clock.stabil as f64 / PARTS,
        ),
        (
            "tai_offset_seconds",
            "Leap seconds between atomic time and this one.",
            f64::from(clock.tai),
        ),
    ];
    for (name, help, value) in gauges {
        page.gauge(&format!("node_timex_{name}"), help, &[], value);
    }
    let counters = [
        (
            "offset_overflow_total",
            "Offsets that the kernel cannot have meant.",
            count(overflows),
        ),
        (
            "pps_jitter_total",
            "Pulses that were too unsteady.",
            clock.jitcnt as f64,
        ),
        (
            "pps_calibration_total",
            "Times that the pulse was measured.",
            clock.calcnt as f64,
        ),
        (
            "pps_error_total",
            "Times that this failed.",
            clock.errcnt as f64,
        ),
        (
            "pps_stability_exceeded_total",
            "Times that the frequency changed too much.",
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

    fn shown(unix: &Unix, timex: &Timex, state: i32) -> String {
        let mut exposition = Exposition::new();
        show(unix, timex, state, &mut Page::new(&mut exposition));
        exposition.finish()
    }

    #[test]
    fn units_are_those_of_the_clocks_status() {
        let unix = Unix::default();
        let mut timex = Timex::new();
        timex.0.offset = -1_500_000;
        timex.0.freq = 65536 * 100;
        timex.0.maxerror = 16_000_000;
        timex.0.status = NANOSECONDS;
        let text = shown(&unix, &timex, 0);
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
        let text = shown(&unix, &timex, NOT_SYNCHRONIZED);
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
