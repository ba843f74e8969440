//! How many spans one stands for that was left by a sampler.

use protos::SpanHead;

/// Trace ids have so many random numbers to compare with a threshold.
const RANDOM_BITS: usize = 56;

/// Spans that this one stands for, itself included: samplers say in the `tracestate` which share they have
/// rejected (`ot=th:c` is three quarters). Where that is no whole number, spans are rounded up and down
/// such that their sum is right, by the random number that their id is.
pub(super) fn stands_for(span: SpanHead<'_>) -> u64 {
    let Some(rejected) = threshold(span.trace_state) else {
        return 1;
    };
    let all = 1 << RANDOM_BITS;
    let kept = all - rejected;
    let chance = span.span_id.first_chunk().copied();
    let chance = u64::from_be_bytes(chance.unwrap_or_default());
    all / kept + u64::from(chance % kept < all % kept)
}

/// How many of all random numbers were rejected.
fn threshold(trace_state: &str) -> Option<u64> {
    let mut members = trace_state.split(',');
    let fields = members.find_map(|member| member.trim().strip_prefix("ot="))?;
    let digits = fields.split(';').find_map(|it| it.strip_prefix("th:"))?;
    let is_number = digits.bytes().all(|byte| byte.is_ascii_hexdigit());
    let missing = (RANDOM_BITS / 4).checked_sub(digits.len())?;
    let number = u64::from_str_radix(digits, 16).ok().filter(|_| is_number)?;
    Some(number << (4 * missing))
}

#[cfg(test)]
mod tests {
    use super::*;
    use protos::{
        Span,
        otlp::{Message, trace},
    };

    fn count(trace_state: &str, ids: impl Iterator<Item = u64>) -> u64 {
        let one = |id: u64| {
            let span = trace::v1::Span {
                span_id: id.to_be_bytes().to_vec(),
                trace_state: trace_state.to_owned(),
                ..trace::v1::Span::default()
            };
            stands_for(Span::new(&span.encode_to_vec()).head())
        };
        ids.map(one).sum()
    }

    #[test]
    fn a_span_stands_for_those_that_were_rejected() {
        for (trace_state, spans) in [
            ("", 1),
            ("ot=th:0", 1),
            ("ot=th:8", 2),
            ("a=b, ot=rv:00000000000001;th:c", 4),
            ("ot=th:ffffffffffffff", 1 << RANDOM_BITS),
            ("ot=th:", 1),
            ("ot=th:+8", 1),
            ("ot=th:123456789abcdef", 1),
            ("other=th:8", 1),
        ] {
            assert_eq!(count(trace_state, [1].into_iter()), spans, "{trace_state}");
        }
    }

    #[test]
    fn fractions_come_out_in_the_sum() {
        // A share of 2/3 is kept, near enough: 1000 spans stand for 1500.
        let step = u64::MAX / 1000;
        let spans = count(
            "ot=th:55555555555555",
            (0..1000).map(|number| number * step),
        );
        assert!((1450..=1550).contains(&spans), "{spans}");
    }
}
