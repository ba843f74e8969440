use bytes::Bytes;
use prost::encoding::encode_varint;
use rand::{Rng, SeedableRng, rngs::StdRng};

use super::*;
use crate::batch::{BudgetExhausted, Codec, CodecError};

const LIMIT: u64 = 1 << 20;

fn encode_field(number: u64, value: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    encode_varint((number << 3) | 2, &mut out);
    encode_varint(value.len() as u64, &mut out);
    out.extend_from_slice(value);
    out
}

fn random_message(rng: &mut StdRng, depth: u64) -> Vec<u8> {
    let mut out = Vec::new();
    for _ in 0..rng.random_range(0..10) {
        let number = rng.random_range(1..3_u64);
        let value = rng.random::<u64>();
        let time: u64 = (3 << 59) + value % 50 * 500;
        match rng.random_range(0..8) {
            0 | 1 if depth < 4 => out.extend(encode_field(
                number + depth,
                &random_message(rng, depth + 1),
            )),
            2 => out.extend(encode_field(number, &b"service.name"[..value as usize % 4])),
            3 => out.extend(encode_field(16, &value.to_le_bytes())),
            4 => out.extend([9].into_iter().chain(time.to_le_bytes())),
            5 => out.extend([9].into_iter().chain(value.to_le_bytes())),
            6 => out.extend([13, 1, 2, 3, 4]),
            _ => out.extend([8, 0x80, value as u8 & 1]),
        }
    }
    out
}

fn encode_columns(message: &[u8]) -> Bytes {
    Codec::Zstd
        .decompress(&compress(message, 1).unwrap(), LIMIT)
        .unwrap()
}

#[test]
fn messages_are_restored_exactly() {
    let mut rng = StdRng::seed_from_u64(1);
    let deep = (0..100).fold(Vec::new(), |inner, _| encode_field(1, &inner));
    let strings = (0..4000).flat_map(|n| encode_field(1, format!("/{}", n % 1500).as_bytes()));
    let overlong_length = encode_field(1, &[10, 0x81, 0, 1]);
    let random = (0..300).map(|_| random_message(&mut rng, 0));
    for message in random.chain([deep, strings.collect(), overlong_length]) {
        assert_eq!(
            restore(&encode_columns(&message), LIMIT, &mut |_| Ok(())).unwrap(),
            message
        );
    }
}

#[test]
fn corruption_never_yields_another_message() {
    let mut rng = StdRng::seed_from_u64(2);
    for _ in 0..50 {
        let message = random_message(&mut rng, 2);
        let body = encode_columns(&message);
        for index in 0..body.len() {
            assert!(restore(&body[..index], LIMIT, &mut |_| Ok(())).is_err());
            let mut changed = body.to_vec();
            changed[index] = rng.random();
            if let Ok(restored) = restore(&changed, LIMIT, &mut |_| Ok(())) {
                assert_eq!(restored, message);
            }
        }
    }
}

#[test]
fn limits_are_enforced() {
    let body = encode_columns(&encode_field(1, &[0xff; 100]).repeat(100));
    assert_eq!(
        restore(&body, 1000, &mut |_| Ok(())),
        Err(CodecError::TooLarge { limit: 1000 })
    );
    let refused = restore(&body, LIMIT, &mut |wanted| {
        Err(BudgetExhausted { wanted, free: 0 })
    });
    assert!(matches!(refused, Err(CodecError::Exhausted(_))));
    let wide: Vec<u8> = (1..10_000)
        .flat_map(|number| encode_field(number, b""))
        .collect();
    assert_eq!(compress(&wide, 1), None);
}
