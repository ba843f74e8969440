//! Properties of the `transport` crate.

use transport::tls::record::RecordCursor;

/// The cursor finds the ends of the records, however the bytes arrive.
pub fn check_tls_records(input: &[u8]) -> u64 {
    let mut ends = Vec::new();
    let mut start = 0;
    while let Some(&[_, _, _, high, low]) = input.get(start..start + 5) {
        start += 5 + usize::from(u16::from_be_bytes([high, low]));
        ends.push(start);
    }

    for read_size in [1, 3, 7, usize::MAX] {
        let mut cursor = RecordCursor::default();
        let mut position = 0;
        for bytes in input.chunks(read_size) {
            cursor.advance(bytes);
            position += bytes.len();
            assert_eq!(
                cursor.is_inside_record(),
                ends.binary_search(&position).is_err()
            );
        }
    }
    ends.len() as u64
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mutation::check_mutated_seeds;

    #[test]
    fn mutated_tls_records_input_is_decoded_or_rejected() {
        check_mutated_seeds("tls_records", check_tls_records);
    }
}
