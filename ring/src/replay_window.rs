//! A sliding window that detects replayed sequence numbers.

/// How far below the highest number a reordered datagram is still accepted.
const WIDTH: u64 = 128;

/// The sequence numbers seen from one sender.
#[derive(Clone, Debug, Default)]
pub(crate) struct ReplayWindow {
    /// The highest number plus one, or 0 if there is none.
    next: u64,
    /// Bit `i` is set if `next - 1 - i` was seen.
    seen: u128,
}

impl ReplayWindow {
    /// Records a number, and returns whether it is new and within the window.
    pub(crate) fn insert(&mut self, number: u64) -> bool {
        let Some(next) = number.checked_add(1) else {
            return false;
        };
        if next > self.next {
            let ahead = next - self.next;
            self.seen = if ahead < WIDTH { self.seen << ahead } else { 0 };
            self.seen |= 1;
            self.next = next;
            return true;
        }
        let behind = self.next - next;
        if behind >= WIDTH || self.seen >> behind & 1 == 1 {
            return false;
        }
        self.seen |= 1 << behind;
        true
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use proptest::prelude::*;

    use super::*;

    #[test]
    fn each_number_is_accepted_once() {
        let mut window = ReplayWindow::default();
        for (number, expected) in [
            (0, true),
            (0, false),
            (3, true),
            (1, true),
            (1, false),
            (3, false),
            (200, true),
            (73, true),
            (72, false),
            (3, false),
            (u64::MAX - 1, true),
            (u64::MAX - 1, false),
            (u64::MAX, false),
        ] {
            assert_eq!(window.insert(number), expected, "{number}");
        }
    }

    proptest! {
        #[test]
        fn accepts_exactly_the_new_numbers_in_the_window(
            numbers in prop::collection::vec(0_u64..600, 1..400)
        ) {
            let mut window = ReplayWindow::default();
            let mut taken = HashSet::new();
            let mut highest = 0;
            for number in numbers {
                let expected = !taken.contains(&number) && number + WIDTH > highest;
                prop_assert_eq!(window.insert(number), expected);
                highest = highest.max(number);
                if expected {
                    taken.insert(number);
                }
            }
        }
    }
}
