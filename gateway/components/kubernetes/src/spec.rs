//! Deserializes the `spec` of a custom resource, with the field path in errors.

use serde::de::DeserializeOwned;
use serde_json::{Value as Json, json};

/// An invalid `spec` of a custom resource.
#[derive(Debug, thiserror::Error)]
#[error("spec{path}: {source}")]
pub struct SpecError {
    /// The path to the invalid field, such as `.endpoints[0].port`.
    path: String,
    source: serde_json::Error,
}

/// Deserializes a `spec`.
///
/// # Errors
/// Fails with the path of the first invalid field.
pub fn read<S: DeserializeOwned>(spec: &Json) -> Result<S, SpecError> {
    S::deserialize(spec).map_err(|source| {
        let error = source.to_string();
        let is_same =
            |spec: Json| S::deserialize(&spec).is_err_and(|other| other.to_string() == error);
        SpecError {
            path: failing_path(spec, &is_same),
            source,
        }
    })
}

/// Returns the path of the innermost part of `value` that fails in the same way on its own. Serde
/// cannot track paths through flattened structs.
fn failing_path(value: &Json, fails: &dyn Fn(Json) -> bool) -> String {
    let inside = |part: &Json, fails: &dyn Fn(Json) -> bool| {
        fails(part.clone()).then(|| failing_path(part, fails))
    };
    let found = match value {
        // If an empty container fails too, the container itself has the wrong type.
        Json::Object(members) if !fails(json!({})) => members.iter().find_map(|(name, member)| {
            let rest = inside(member, &|part| fails(json!({ name: part })))?;
            Some(format!(".{name}{rest}"))
        }),
        Json::Array(items) if !fails(json!([])) => {
            items.iter().enumerate().find_map(|(at, item)| {
                let rest = inside(item, &|part| fails(json!([part])))?;
                Some(format!("[{at}]{rest}"))
            })
        }
        _ => None,
    };
    found.unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use serde::Deserialize;

    use super::*;

    #[derive(Debug, Default, Deserialize, PartialEq)]
    #[serde(default)]
    struct Spec {
        lists: Vec<Self>,
        #[serde(flatten)]
        limits: Limits,
    }

    #[derive(Debug, Default, Deserialize, PartialEq)]
    #[serde(default)]
    struct Limits {
        samples: u64,
    }

    #[test]
    fn error_names_the_invalid_field() {
        for (spec, expected) in [
            (
                json!({ "samples": "5" }),
                "spec.samples: invalid type: string",
            ),
            (
                json!({ "samples": 1, "lists": [{}, { "samples": [1] }] }),
                "spec.lists[1].samples: invalid type: sequence",
            ),
            (
                json!({ "lists": { "a": 1 } }),
                "spec.lists: invalid type: map",
            ),
            (json!(1), "spec: invalid type"),
        ] {
            let error = read::<Spec>(&spec).unwrap_err().to_string();
            assert!(error.starts_with(expected), "{error}");
        }
    }
}
