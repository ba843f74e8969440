//! Journal cursors in the format of `journalctl`: `s=…;i=…;b=…;m=…;t=…;x=…` with hexadecimal
//! values.

use std::fmt;

/// Names of the counters in which a cursor is stored.
pub const NAMES: [&str; 8] = [
    "sequence_high",
    "sequence_low",
    "number",
    "boot_high",
    "boot_low",
    "monotonic",
    "realtime",
    "hash",
];

/// The position of a journal entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JournalCursor(pub [u64; 8]);

impl JournalCursor {
    /// Parses a cursor. Returns `None` if it is invalid.
    pub fn parse(text: &str) -> Option<Self> {
        let mut parts = text.split(';');
        let mut next = |name: char| {
            let value = parts.next()?.strip_prefix(name)?.strip_prefix('=')?;
            u128::from_str_radix(value, 16).ok()
        };
        let sequence = next('s')?;
        let number = next('i')?;
        let boot = next('b')?;
        let monotonic = next('m')?;
        let realtime = next('t')?;
        let hash = next('x')?;
        let low = |number: u128| number as u64;
        let high = |number: u128| (number >> 64) as u64;
        Some(Self([
            high(sequence),
            low(sequence),
            low(number),
            high(boot),
            low(boot),
            low(monotonic),
            low(realtime),
            low(hash),
        ]))
    }

    /// The entry's Unix time in microseconds.
    pub fn microseconds(self) -> u64 {
        self.0[6]
    }
}

impl fmt::Display for JournalCursor {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [s_high, s_low, i, b_high, b_low, m, t, x] = self.0;
        write!(
            formatter,
            "s={s_high:016x}{s_low:016x};i={i:x};b={b_high:016x}{b_low:016x};m={m:x};t={t:x};x={x:x}"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cursor_round_trips() {
        let text = "s=0b9fd9599a694576815d42c2598330b3;i=3;b=4f5b5a0a7e1b4b1a9f0e7f0a1b2c3d4e;\
                    m=bb8;t=662ce161755c8;x=31bdc14844accd66";
        let cursor = JournalCursor::parse(text).unwrap();
        assert_eq!(cursor.to_string(), text);
        assert_eq!(cursor.microseconds(), 0x0006_62ce_1617_55c8);
        for other in [
            "",
            "s=1;i=2",
            "i=1;s=2;b=3;m=4;t=5;x=6",
            "s=z;i=1;b=1;m=1;t=1;x=1",
        ] {
            assert_eq!(JournalCursor::parse(other), None, "{other}");
        }
    }
}
