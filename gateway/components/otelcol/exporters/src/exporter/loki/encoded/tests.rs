//! Compares the conversion of encoded records with that of decoded ones, on seeded random input.

use engine::batch::{BatchContext, MemoryBudget, WorkingMemory};
use protos::otlp::{
    Message,
    common::v1::{
        AnyValue, ArrayValue, InstrumentationScope, KeyValue, KeyValueList, any_value::Value,
    },
    logs::v1::LogRecord,
};
use rand::{Rng, SeedableRng, rngs::StdRng};

use super::{super::convert_record, EncodedConverter};

const KEYS: &str = "|a|b|a.b|a_b|<é>|level|job|exporter|service.name|service.instance.id|\
    loki.attribute.labels|loki.attribute.labels|loki.resource.labels|loki.tenant|loki.format";
const STRINGS: &str =
    "|a| a.b , b|a_b,a.b,|.a|level|service.name|json|raw|raw|logfmt|{|\"\\\n<\u{2028}€";

fn pick_one<T: Copy>(rng: &mut StdRng, choices: &[T]) -> T {
    choices[rng.random_range(0..choices.len())]
}

fn random_word(rng: &mut StdRng, words: &str) -> String {
    pick_one(rng, &words.split('|').collect::<Vec<_>>()).to_owned()
}

fn random_value(rng: &mut StdRng) -> Option<AnyValue> {
    let value = match rng.random_range(0..50) {
        0 => return None,
        1 => return Some(AnyValue::default()),
        2..5 => Value::BoolValue(rng.random()),
        5..8 => Value::IntValue(rng.random()),
        8..12 => Value::DoubleValue(pick_one(rng, &[-0.0, 1.0, 0.1, 1e21, 1e-7, f64::NAN])),
        12..14 => Value::BytesValue(vec![rng.random(); 4]),
        14..17 => Value::ArrayValue(ArrayValue {
            values: random_attributes(rng)
                .into_iter()
                .filter_map(|pair| pair.value)
                .collect(),
        }),
        17..23 => Value::KvlistValue(KeyValueList {
            values: random_attributes(rng),
        }),
        _ => Value::StringValue(random_word(rng, STRINGS)),
    };
    Some(AnyValue { value: Some(value) })
}

fn random_attributes(rng: &mut StdRng) -> Vec<KeyValue> {
    let count: u32 = rng.random_range(0..6);
    let attribute = |_| KeyValue {
        key: random_word(rng, KEYS),
        value: random_value(rng),
        ..KeyValue::default()
    };
    (0..count).map(attribute).collect()
}

fn random_record(rng: &mut StdRng) -> Vec<u8> {
    let record = LogRecord {
        time_unix_nano: pick_one(rng, &[0, 1, u64::MAX]),
        observed_time_unix_nano: pick_one(rng, &[0, 2]),
        severity_number: pick_one(rng, &[0, 9, 17, -1, 25]),
        severity_text: random_word(rng, "|Info|<"),
        body: random_value(rng).filter(|_| rng.random_bool(0.8)),
        attributes: random_attributes(rng),
        flags: pick_one(rng, &[0, 257]),
        trace_id: vec![pick_one(rng, &[0, 0xab]); 16],
        span_id: vec![1; pick_one(rng, &[0, 8])],
        ..LogRecord::default()
    };
    let mut encoded = record.encode_to_vec();
    if rng.random_bool(0.1) {
        // Repeated occurrences of fields must be merged as a decoder would.
        encoded.extend(random_record(rng));
    }
    encoded
}

#[test]
fn encoded_and_decoded_records_convert_identically() {
    let mut converted = 0;
    for seed in 0..400 {
        let rng = &mut StdRng::seed_from_u64(seed);
        let resource = random_attributes(rng);
        let scope = InstrumentationScope {
            name: random_word(rng, "|library"),
            version: random_word(rng, "|1"),
            attributes: random_attributes(rng),
            ..InstrumentationScope::default()
        };
        let records: Vec<_> = (0..40).map(|_| random_record(rng)).collect();
        let mut memory = WorkingMemory::new(&MemoryBudget::new(1 << 30), &BatchContext::default());
        let mut converter = EncodedConverter::new(&resource, &scope, || 7);
        for encoded in &records {
            if let Some((labels, entry)) = converter.convert(encoded, &mut memory).unwrap() {
                let decoded = LogRecord::decode(encoded.as_slice()).unwrap();
                let expected = convert_record(&decoded, &resource, Some(&scope), || 7).unwrap();
                assert_eq!(
                    (&*labels, &entry),
                    (&expected.0, &expected.1),
                    "seed {seed}: {decoded:?}"
                );
                converted += 1;
            }
        }
    }
    assert!(converted > 6000, "{converted} of 16,000 records");
}
