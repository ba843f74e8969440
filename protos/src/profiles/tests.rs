use serde_json::{Value, json};

use super::*;
use crate::json::{profiles_from_protobuf, profiles_to_protobuf};
use crate::{MemoryMeter, Unmetered};

/// A request in which each service has its own entry in every table.
fn request(services: &[&str]) -> Value {
    let each = |entry: &dyn Fn(usize) -> Value| -> Vec<Value> {
        (1..=services.len()).map(entry).collect()
    };
    let table = |entry: &dyn Fn(usize) -> Value| [vec![json!({})], each(entry)].concat();
    let strings = [&[""][..], services].concat();
    json!({
        "resourceProfiles": each(&|n| json!({
            "resource": {"attributes": [{"keyStrindex": n, "value": {"stringValueStrindex": n}}]},
            "scopeProfiles": [{"profiles": [{
                "sampleType": {"typeStrindex": n, "unitStrindex": n},
                "samples": [{"stackIndex": n, "attributeIndices": [n], "linkIndex": n, "values": ["7"]}],
                "profileId": "ff".repeat(16),
            }]}],
        })),
        "dictionary": {
            "mappingTable": table(&|n| json!({"filenameStrindex": n})),
            "locationTable": table(&|n| json!({"mappingIndex": n, "lines": [{"functionIndex": n}]})),
            "functionTable": table(&|n| json!({"nameStrindex": n})),
            "linkTable": table(&|_| json!({"spanId": "01".repeat(8)})),
            "stringTable": strings,
            "attributeTable": table(&|n| json!({"keyStrindex": n, "value": {"stringValueStrindex": n}})),
            "stackTable": table(&|n| json!({"locationIndices": [n, 0, n]})),
        },
    })
}

fn encode(request: &Value) -> Vec<u8> {
    profiles_to_protobuf(request.to_string().as_bytes(), &Budget::default()).unwrap()
}

fn decode(body: &[u8]) -> Value {
    check(body, &Budget::default()).unwrap();
    serde_json::from_str(&profiles_from_protobuf(body).unwrap()).unwrap()
}

#[test]
fn json_round_trips_and_accepts_base64_profile_ids() {
    let mut json = request(&["a", "b"]);
    let body = encode(&json);
    assert_eq!(decode(&body), json);
    assert_eq!(check(&body, &Budget::default()).unwrap().items, 2);
    json["resourceProfiles"][0]["scopeProfiles"][0]["profiles"][0]["profileId"] =
        json!("/////////////////////w==");
    assert_eq!(encode(&json), body);
}

#[test]
fn parts_hold_only_their_own_dictionary_entries() {
    let body = encode(&request(&["a", "b", "c"]));
    assert_eq!(
        decode(&select(&body, |item| item > 0)),
        request(&["b", "c"])
    );
    let mut buckets = [0, 1, 0].into_iter();
    let parts = split(&body.into(), &mut Unmetered, |_| buckets.next().unwrap());
    let parts: Vec<_> = parts
        .iter()
        .map(|part| (part.items, decode(&part.body)))
        .collect();
    assert_eq!(parts, [(2, request(&["a", "c"])), (1, request(&["b"]))]);
}

#[test]
fn indexes_outside_any_table_are_refused() {
    for table in dictionary::TABLES {
        let mut json = request(&["a"]);
        let key = table.name.replace("_t", "T");
        json["dictionary"][key].as_array_mut().unwrap().pop();
        let error = check(&encode(&json), &Budget::default()).unwrap_err();
        assert!(error.to_string().contains(table.name), "{error}");
    }
}

#[test]
fn json_of_older_schemas_is_refused() {
    let json = request(&["a"]).to_string().replace("samples", "sample");
    let error = profiles_to_protobuf(json.as_bytes(), &Budget::default()).unwrap_err();
    assert!(error.to_string().contains("OTLP 1.10"), "{error}");
}

#[test]
fn inlining_resolves_attributes_and_keeps_unknown_fields() {
    let mut body = encode(&request(&["a"]));
    field::write_bytes(&mut body, 99, b"future");
    let inlined = inline_strings(&body, &Budget::default()).unwrap();
    assert!(has_string_references(&body) && !has_string_references(&inlined));
    let value = resources(&inlined).next().unwrap().attribute("a").unwrap();
    assert_eq!(value.as_str(), Some("a"));
    assert!(inlined.ends_with(b"future"));
}

#[test]
fn copies_of_shared_strings_are_charged() {
    struct LimitedMeter(usize);
    impl MemoryMeter for LimitedMeter {
        fn charge(&mut self, bytes: usize) -> bool {
            self.0 = self.0.saturating_sub(bytes);
            self.0 > 0
        }

        fn release(&mut self, _: usize) {}
    }
    let mut json = request(&[&"a".repeat(10_000)]);
    json["resourceProfiles"] = vec![json["resourceProfiles"][0].clone(); 200].into();
    let body = encode(&json);
    let mut buckets = 0..;
    let budget = Budget {
        heap: 1 << 20,
        ..Budget::default()
    };
    assert!(
        inline_strings(&body, &budget)
            .unwrap_err()
            .is_memory_limit()
    );
    let parts = split(&body.into(), &mut LimitedMeter(1 << 20), |_| {
        buckets.next().unwrap()
    });
    assert!(parts.is_empty());
}
