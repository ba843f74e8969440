//! Properties that hold for every input. The fuzz targets and the property tests share them.
//!
//! Each function panics on a violation, and returns the number of items that it decoded.

// The module is private, and depending on its crate would instrument rustls and hyper too.
#[path = "../../src/tls/record.rs"]
mod record;

/// The cursor finds the ends of the records, however the bytes arrive.
pub fn check_tls_records(input: &[u8]) -> u64 {
    let mut ends = Vec::new();
    let mut start = 0;
    while let Some(&[_, _, _, high, low]) = input.get(start..start + 5) {
        start += 5 + usize::from(u16::from_be_bytes([high, low]));
        ends.push(start);
    }

    for read_size in [1, 3, 7, usize::MAX] {
        let mut cursor = record::RecordCursor::default();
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
