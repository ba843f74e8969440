//! Profile labels and their `/ingest` encoding, `service{name=value,other=value}`.

use engine::batch::Labels;
use engine::graph::ComponentError;

/// The label for the profile type. In `/ingest` requests it holds the service name.
pub(super) const NAME: &str = "__name__";

/// The label that specifies whether Pyroscope must compute deltas.
pub(super) const DELTA: &str = "__delta__";

/// The label with the service's name.
pub(super) const SERVICE_NAME: &str = "service_name";

/// The label for an `/ingest` name that differs from the service name, as in Alloy.
const APP_NAME: &str = "app_name";

/// Prefix of internal labels.
const INTERNAL: &str = "__";

/// Maximum labels per profile. Pyroscope's default is 30.
pub(super) const LABELS_MAX: usize = 256;

/// Maximum size of a label name or value. Pyroscope's default is 2048 bytes.
pub(super) const LABEL_BYTES_MAX: usize = 16 << 10;

/// Maximum bytes of an invalid label to quote in an error.
const SHOWN_BYTES: usize = 50;

/// Parses the `name` parameter into labels.
///
/// # Errors
/// A message that describes the invalid name.
pub(super) fn parse_name(text: &str) -> Result<Labels, ComponentError> {
    let (name, rest) = text.split_once('{').unwrap_or((text, ""));
    let name = name.trim();
    let is_name = |character: char| is_label(character) || matches!(character, '-' | '/');
    if name.is_empty() {
        return Err("the service name is missing".into());
    }
    if !name.chars().all(is_name) {
        return Err(format!("{:?} is not a valid service name", truncate_text(name)).into());
    }
    let mut labels: Labels = [(NAME, name)].into_iter().collect();
    let inside = rest.split('}').next().unwrap_or_default();
    // Pairs without a value are skipped, as in Pyroscope.
    for (name, value) in inside.split(',').filter_map(|pair| pair.split_once('=')) {
        labels.set(name.trim(), value.trim());
    }
    Ok(labels)
}

/// Formats labels as a `name` parameter, starting with the service name.
pub(super) fn format_name(labels: &Labels) -> String {
    let service = labels.get(SERVICE_NAME).or(labels.get(NAME));
    let rest = labels
        .iter()
        .filter(|(name, value)| *name != NAME && !value.is_empty());
    let rest: Vec<String> = rest
        .map(|(name, value)| format!("{name}={value}"))
        .collect();
    format!("{}{{{}}}", service.unwrap_or_default(), rest.join(","))
}

/// Ensures that a received profile has `service_name`. If it already does, its name becomes
/// `app_name`, as in Alloy.
pub(super) fn with_service(mut labels: Labels) -> Labels {
    if let Some(name) = labels.get(NAME).map(str::to_owned) {
        let other = match labels.get(SERVICE_NAME) {
            None => SERVICE_NAME,
            Some(_) => APP_NAME,
        };
        labels.set(other, name);
    }
    labels
}

/// Returns the labels to send to Pyroscope, including external labels.
pub(super) fn exported_labels(labels: &Labels, external: &Labels) -> Labels {
    let public = labels.iter().filter(|(name, value)| {
        !value.is_empty() && (!name.starts_with(INTERNAL) || matches!(*name, NAME | DELTA))
    });
    public.chain(external.iter()).collect()
}

/// Checks that Pyroscope would accept these labels.
///
/// # Errors
/// A message that describes the invalid name.
pub(super) fn check_names(labels: &Labels) -> Result<(), ComponentError> {
    if labels.is_empty() {
        return Err("the profile has no labels; a service name is required".into());
    }
    for (name, _) in labels.iter() {
        if name.is_empty() || !name.chars().all(is_label) {
            return Err(format!("{:?} is not a valid label name", truncate_text(name)).into());
        }
    }
    Ok(())
}

/// Checks the number and size of labels.
///
/// # Errors
/// If a limit is exceeded.
pub(super) fn check_size<'l>(
    labels: impl Iterator<Item = (&'l str, &'l str)>,
) -> Result<(), ComponentError> {
    for (number, (name, value)) in labels.enumerate() {
        if number >= LABELS_MAX {
            return Err(format!("the profile has more than {LABELS_MAX} labels").into());
        }
        if name.len().max(value.len()) > LABEL_BYTES_MAX {
            let name = truncate_text(name);
            return Err(
                format!("profile label {name:?} is longer than {LABEL_BYTES_MAX} bytes").into(),
            );
        }
    }
    Ok(())
}

fn is_label(character: char) -> bool {
    character.is_ascii_alphanumeric() || matches!(character, '_' | '.')
}

fn truncate_text(text: &str) -> &str {
    &text[..text.floor_char_boundary(SHOWN_BYTES)]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn labels_from(pairs: &[(&str, &str)]) -> Labels {
        pairs.iter().copied().collect()
    }

    #[test]
    fn names_are_read_as_pyroscope_reads_them() {
        for (text, expected) in [
            ("app", &[("__name__", "app")][..]),
            ("my/app.cpu{}", &[("__name__", "my/app.cpu")]),
            (
                " app { a = b=c , d.e = f g, h } ",
                &[("__name__", "app"), ("a", "b=c"), ("d.e", "f g")],
            ),
        ] {
            assert_eq!(parse_name(text).unwrap(), labels_from(expected), "{text}");
        }
        for (text, reason) in [("", "missing"), ("a b", "not a valid service name")] {
            let error = parse_name(text).unwrap_err().to_string();
            assert!(error.contains(reason), "{text}: {error}");
        }
    }

    #[test]
    fn a_name_is_written_with_the_service_in_front() {
        let read = with_service(parse_name("app{region=eu}").unwrap());
        assert_eq!(format_name(&read), "app{region=eu,service_name=app}");
        let named = labels_from(&[("__name__", "app.cpu"), ("service_name", "shop")]);
        let named = with_service(named);
        assert_eq!(
            format_name(&named),
            "shop{app_name=app.cpu,service_name=shop}"
        );
    }

    #[test]
    fn internal_labels_are_removed() {
        let all = labels_from(&[
            ("__address__", "h:1"),
            ("__delta__", "false"),
            ("__name__", "memory"),
            ("empty", ""),
            ("env", "a"),
        ]);
        let shown = exported_labels(&all, &labels_from(&[("env", "b"), ("zone", "c")]));
        let expected = r#"{__delta__="false", __name__="memory", env="b", zone="c"}"#;
        assert_eq!(shown.to_string(), expected);
        check_names(&shown).unwrap();
        assert!(check_names(&Labels::default()).is_err());
        assert!(
            check_names(&labels_from(&[("a-b", "c")]))
                .unwrap_err()
                .to_string()
                .contains("a-b")
        );
    }

    #[test]
    fn rejects_labels_over_the_limits() {
        let name = |number: usize| format!("l{number}");
        let many: Labels = (0..=LABELS_MAX).map(|number| (name(number), "x")).collect();
        let error = check_size(many.iter()).unwrap_err().to_string();
        assert!(error.contains("more than 256 labels"), "{error}");
        let long = "x".repeat(LABEL_BYTES_MAX + 1);
        let error = check_size([("a", long.as_str())].into_iter())
            .unwrap_err()
            .to_string();
        assert!(error.contains("16384 bytes"), "{error}");
    }
}
