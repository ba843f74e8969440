//! Reads and writes encoded Pyroscope push requests.

use crate::{
    field::{self, Fields, Value, write_bytes},
    varint,
};

/// Field numbers of a series.
const LABEL: u32 = 1;
const SAMPLE: u32 = 2;

/// The profiles that share a label set in an encoded request.
#[derive(Clone, Copy, Debug)]
pub struct Series<'a>(&'a [u8]);

/// A profile in an encoded request.
#[derive(Clone, Copy, Debug)]
pub struct Profile<'a> {
    /// The client's ID for the profile; may be empty.
    pub id: &'a str,
    /// The pprof profile, optionally compressed.
    pub bytes: &'a [u8],
}

/// Validates a request. [`series`] assumes a validated request.
///
/// # Errors
/// Fails if a message is truncated or a field has the wrong wire type.
pub fn check(request: &[u8]) -> Result<(), &'static str> {
    check_messages(request, &[1], |series| {
        check_messages(series, &[LABEL, SAMPLE], |inner| {
            check_messages(inner, &[1, 2], |_| Ok(()))
        })
    })
}

fn check_messages(
    message: &[u8],
    numbers: &[u32],
    each: impl Fn(&[u8]) -> Result<(), &'static str>,
) -> Result<(), &'static str> {
    let mut fields = Fields::new(message);
    for field in fields
        .by_ref()
        .filter(|field| numbers.contains(&field.number))
    {
        match field.value {
            Value::Bytes(inner) => each(inner)?,
            _ => return Err("the push request has a field with the wrong wire type"),
        }
    }
    let truncated = "the push request has a truncated message";
    fields.finish().map_err(|_| truncated)
}

/// The series of a request.
pub fn series(request: &[u8]) -> impl Iterator<Item = Series<'_>> {
    field::all(request, 1).map(Series)
}

impl<'a> Series<'a> {
    /// Label names and values. Invalid UTF-8 reads as an empty string.
    pub fn labels(self) -> impl Iterator<Item = (&'a str, &'a str)> + Clone {
        field::all(self.0, LABEL).map(|label| (field::text(label, 1), field::text(label, 2)))
    }

    /// Its profiles.
    pub fn profiles(self) -> impl Iterator<Item = Profile<'a>> {
        field::all(self.0, SAMPLE).map(|sample| Profile {
            id: field::text(sample, 2),
            bytes: field::bytes(sample, 1).unwrap_or_default(),
        })
    }
}

/// Encodes a request with one profile.
pub fn write<'l>(
    labels: impl Iterator<Item = (&'l str, &'l str)>,
    profile: &Profile<'_>,
) -> Vec<u8> {
    let mut series = Vec::new();
    let mut label = Vec::new();
    for (name, value) in labels {
        label.clear();
        write_bytes(&mut label, 1, name.as_bytes());
        write_bytes(&mut label, 2, value.as_bytes());
        write_bytes(&mut series, LABEL, &label);
    }

    // Lengths are computed first so that the large profile is copied only once.
    let sized = |length: usize| 1 + varint::len(length as u64) + length;
    let id = if profile.id.is_empty() {
        0
    } else {
        sized(profile.id.len())
    };
    let sample = sized(profile.bytes.len()) + id;
    let whole = series.len() + sized(sample);

    let mut out = Vec::with_capacity(sized(whole));
    for (key, length) in [(1, whole), (SAMPLE, sample)] {
        varint::write(&mut out, u64::from(key) << 3 | 2);
        varint::write(&mut out, length as u64);
        if key == 1 {
            out.extend_from_slice(&series);
        }
    }
    write_bytes(&mut out, 1, profile.bytes);
    if id > 0 {
        write_bytes(&mut out, 2, profile.id.as_bytes());
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn profile_round_trips() {
        let labels = [("__name__", "process_cpu"), ("service_name", "a")];
        for (id, bytes) in [("7f", vec![7; 300]), ("", Vec::new())] {
            let profile = Profile { id, bytes: &bytes };
            let request = write(labels.into_iter(), &profile);
            assert_eq!(request.len(), request.capacity());
            assert_eq!(check(&request), Ok(()));
            let all: Vec<_> = series(&request).collect();
            let [one] = all[..] else { panic!("{all:?}") };
            assert_eq!(one.labels().collect::<Vec<_>>(), labels);
            let found: Vec<_> = one
                .profiles()
                .map(|found| (found.id, found.bytes))
                .collect();
            assert_eq!(found, [(id, &bytes[..])]);
        }
    }

    #[test]
    fn truncated_requests_are_rejected() {
        let profile = Profile {
            id: "x",
            bytes: b"profile",
        };
        let request = write([("a", "b")].into_iter(), &profile);
        for end in 1..request.len() {
            assert!(check(&request[..end]).is_err(), "cut at {end}");
        }
        assert!(check(b"\x08\x01").is_err(), "a number for a series");
        assert_eq!(check(b""), Ok(()));
    }
}
