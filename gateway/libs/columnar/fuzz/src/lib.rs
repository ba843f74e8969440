//! Properties that hold for every input. The fuzz targets and the property tests share them.
//!
//! Each function panics on a violation, and returns the number of items that it decoded.

const LIMIT: u64 = 1 << 20;

fn restore(body: &[u8]) -> Option<Vec<u8>> {
    columnar::restore::<()>(body, LIMIT, &mut |_| Ok(())).ok()
}

/// A message is restored exactly, and a corrupt body never yields another message. The input is
/// decoded as a body, and also used as an offset, a byte to write there, and a message.
pub fn check_columnar(input: &[u8]) -> u64 {
    assert!(restore(input).is_none_or(|message| message.len() as u64 <= LIMIT));

    let [offset, byte, message @ ..] = input else {
        return 0;
    };
    let Some(parts) = columnar::rearrange(message) else {
        return 0;
    };
    let mut body = parts.concat();
    assert_eq!(restore(&body).as_deref(), Some(message));

    let offset = usize::from(*offset) % body.len();
    body[offset] = *byte;
    assert!(restore(&body).is_none_or(|restored| restored == message));
    1
}
