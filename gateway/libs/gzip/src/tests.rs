use std::io::{Read, Write};

use proptest::{collection::vec, prelude::*};

use super::*;

fn random_bytes(length: usize, mut state: u64) -> Vec<u8> {
    let next_byte = || {
        state = state
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        (state >> 56) as u8
    };
    std::iter::repeat_with(next_byte).take(length).collect()
}

fn round_trip(encoder: &mut GzipEncoder, input: &[u8]) -> Vec<u8> {
    assert_decodes(encoder.compress(input), input)
}

/// Checks the output with two independent decoders, and returns it.
fn assert_decodes(compressed: Vec<u8>, input: &[u8]) -> Vec<u8> {
    let mut decoded = Vec::new();
    flate2::read::MultiGzDecoder::new(&compressed[..])
        .read_to_end(&mut decoded)
        .unwrap();
    assert!(decoded == input);

    decoded.fill(0);
    let length = libdeflater::Decompressor::new()
        .gzip_decompress(&compressed, &mut decoded)
        .unwrap();
    assert!(decoded[..length] == *input);
    compressed
}

#[test]
fn every_match_length_round_trips() {
    let mut encoder = GzipEncoder::default();
    for length in 0..600 {
        round_trip(&mut encoder, &vec![0; length]);
        round_trip(&mut encoder, &random_bytes(length, 1).repeat(2));
    }
}

#[test]
fn repetitions_at_the_limits_of_the_window_round_trip() {
    let mut encoder = GzipEncoder::default();
    for period in [32_767, 32_768, 32_769, 65_535, 65_536, 65_537] {
        for mut input in [random_bytes(100, 1), random_bytes(period, 1)] {
            input.resize(period, 0);
            round_trip(&mut encoder, &input.repeat(3));
        }
    }
}

#[test]
fn incompressible_input_grows_by_less_than_one_percent() {
    assert!(round_trip(&mut GzipEncoder::default(), &random_bytes(200_000, 1)).len() < 202_000);
}

#[test]
fn log_lines_are_about_as_small_as_with_zlib() {
    let mut lines = Vec::new();
    for random in random_bytes(40_000, 1).chunks(8) {
        let route = ["cart", "users", "orders", "search"][usize::from(random[0] % 4)];
        writeln!(
            lines,
            "level=info msg=\"request finished\" path=/api/{route}/{} id={:02x?}",
            random[1],
            &random[2..]
        )
        .unwrap();
    }

    let mut zlib = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::default());
    zlib.write_all(&lines).unwrap();
    let size = round_trip(&mut GzipEncoder::default(), &lines).len();
    assert!(size * 100 <= zlib.finish().unwrap().len() * 110, "{size}");
}

proptest! {
    #[test]
    fn literals_and_copies_round_trip_whatever_was_compressed_before(
        steps in vec((1..200_usize, any::<u64>(), 0..17_u32, 0..600_usize), 0..400),
        alphabet: u8,
        part_bytes in prop_oneof![1..400_usize, 1..70_000_usize],
    ) {
        let mut input = Vec::new();
        for (literals, seed, distance_bits, copied) in steps {
            input.extend(random_bytes(literals, seed).iter().map(|byte| byte & alphabet));
            let distance = 1 + seed as usize % input.len().min(1 << distance_bits);
            for _ in 0..copied {
                input.push(input[input.len() - distance]);
            }
        }

        let mut encoder = GzipEncoder::default();
        let first = round_trip(&mut encoder, &input);
        prop_assert!(encoder.compress(&input) == first);

        encoder.start_member(0).write(&input);
        let mut member = encoder.start_member(0);
        input.chunks(part_bytes).for_each(|part| member.write(part));
        assert_decodes(member.finish(), &input);
    }
}
