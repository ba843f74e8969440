//! Kubernetes resource quantities.

/// Parses a quantity such as `250m`, `1.5Gi` or `12e6`.
pub(crate) fn parse_quantity(text: &str) -> Option<f64> {
    let digits = text.trim_end_matches(|character: char| character.is_ascii_alphabetic());
    let number: f64 = digits.parse().ok()?;
    let suffix = &text[digits.len()..];
    let power = |suffixes: &[&str], base: f64| {
        let index = suffixes.iter().position(|other| *other == suffix)?;
        Some(base.powi(index as i32))
    };
    if let Some(divisor) = power(&["", "m", "u", "n"], 1000.0) {
        return Some(number / divisor);
    }
    let decimal = power(&["", "k", "M", "G", "T", "P", "E"], 1000.0);
    let binary = power(&["", "Ki", "Mi", "Gi", "Ti", "Pi", "Ei"], 1024.0);
    Some(number * decimal.or(binary)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suffixes_and_exponents() {
        let parsed = ["2", "250m", "1.5Ki", "3M", "12e3"].map(parse_quantity);
        assert_eq!(parsed, [2.0, 0.25, 1536.0, 3e6, 12e3].map(Some));
        assert_eq!(["", "Mi", "1KB"].map(parse_quantity), [None; 3]);
    }
}
