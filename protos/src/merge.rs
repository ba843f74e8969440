//! Merges encoded requests.
//!
//! A request's only field is repeated, so concatenating valid requests of one signal yields a valid
//! request.

use bytes::{Bytes, BytesMut};

/// Concatenates `bodies` into one request. A single body is not copied.
pub fn merge<'a>(bodies: impl IntoIterator<Item = &'a Bytes>) -> Bytes {
    let bodies: Vec<&Bytes> = bodies.into_iter().filter(|body| !body.is_empty()).collect();
    match bodies.as_slice() {
        [] => Bytes::new(),
        [body] => Bytes::clone(body),
        bodies => {
            let mut merged = BytesMut::with_capacity(bodies.iter().map(|body| body.len()).sum());
            for body in bodies {
                merged.extend_from_slice(body);
            }
            merged.freeze()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bodies_are_concatenated() {
        let [one, two] = [
            Bytes::from_static(b"\x0a\x00"),
            Bytes::from_static(b"\x0a\x02\x1a\x00"),
        ];
        assert_eq!(
            merge([&one, &Bytes::new(), &two]),
            &b"\x0a\x00\x0a\x02\x1a\x00"[..]
        );
        assert_eq!(merge([]), Bytes::new());
    }

    #[test]
    fn single_body_is_not_copied() {
        let body = Bytes::from(vec![0x0a, 0]);
        assert_eq!(merge([&Bytes::new(), &body]).as_ptr(), body.as_ptr());
    }
}
