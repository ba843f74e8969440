//! Properties of the `columnar` crate.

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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mutation::check_mutated_seeds;

    #[test]
    fn mutated_columnar_input_is_decoded_or_rejected() {
        check_mutated_seeds("columnar", check_columnar);
    }
}
