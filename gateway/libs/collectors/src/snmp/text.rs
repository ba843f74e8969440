//! Formats object values and table indexes as strings.

use std::collections::BTreeMap;

use async_snmp::Value;
use data_encoding::HEXUPPER;

/// Maximum number of sub-identifiers in an OID, which also bounds any index component.
const PARTS_MAX: usize = 128;

/// How to interpret the bytes of a value or index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ValueType {
    Number,
    PhysicalAddress,
    /// Arbitrary bytes, formatted as hexadecimal.
    OctetString,
    DisplayString,
    Ipv4,
    Ipv6,
    /// An address followed by a zone index.
    ZonedIpv4,
    ZonedIpv6,
    /// An integer with named values.
    Enum,
    /// Preceded by its address type: the first sub-identifier in an index, otherwise the previous
    /// column.
    InetAddress,
    /// Like `InetAddress`, without the length.
    InetAddressMissingSize,
    /// An LLDP port ID, preceded by its subtype.
    LldpPortId,
}

impl ValueType {
    /// Looks up a type by its name in `snmp.yml`.
    pub(super) fn from_name(name: &str) -> Option<Self> {
        Some(match name {
            "Integer32" | "Integer" | "gauge" | "counter" => Self::Number,
            "PhysAddress48" => Self::PhysicalAddress,
            "OctetString" => Self::OctetString,
            "DisplayString" => Self::DisplayString,
            "InetAddressIPv4" => Self::Ipv4,
            "InetAddressIPv6" => Self::Ipv6,
            "InetAddressIPv4z" => Self::ZonedIpv4,
            "InetAddressIPv6z" => Self::ZonedIpv6,
            "EnumAsInfo" => Self::Enum,
            "InetAddress" => Self::InetAddress,
            "InetAddressMissingSize" => Self::InetAddressMissingSize,
            "LldpPortId" => Self::LldpPortId,
            _ => return None,
        })
    }

    /// Whether the value is preceded by a number that selects its actual type.
    pub(super) fn is_combined(self) -> bool {
        matches!(
            self,
            Self::InetAddress | Self::InetAddressMissingSize | Self::LldpPortId
        )
    }

    /// Resolves a combined type from the number that precedes it.
    pub(super) fn by_number(self, number: i64) -> Option<Self> {
        match (self, number) {
            (Self::InetAddress | Self::InetAddressMissingSize, 1) => Some(Self::Ipv4),
            (Self::InetAddress | Self::InetAddressMissingSize, 2) => Some(Self::Ipv6),
            (Self::InetAddress | Self::InetAddressMissingSize, 3) => Some(Self::ZonedIpv4),
            (Self::InetAddress | Self::InetAddressMissingSize, 4) => Some(Self::ZonedIpv6),
            (Self::LldpPortId, 1 | 2 | 5 | 7) => Some(Self::DisplayString),
            (Self::LldpPortId, 3) => Some(Self::PhysicalAddress),
            _ => None,
        }
    }
}

/// The encoding of an index component.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct IndexEncoding<'a> {
    /// 0 if the component has a length prefix.
    pub(super) fixed_size: usize,
    /// Whether the component consumes the rest of the index.
    pub(super) is_implied: bool,
    pub(super) names: Option<&'a BTreeMap<i64, String>>,
}

/// Consumes one index component from `rest`. Returns its text and the consumed sub-identifiers.
pub(super) fn parse_next(
    rest: &mut &[u32],
    kind: ValueType,
    form: IndexEncoding,
) -> (String, Vec<u32>) {
    match kind {
        ValueType::Number => {
            let used = take_arcs(rest, 1);
            (used[0].to_string(), used)
        }
        ValueType::Enum => {
            let used = take_arcs(rest, 1);
            let name = form.names.and_then(|names| names.get(&used[0].into()));
            (name.cloned().unwrap_or_else(|| used[0].to_string()), used)
        }
        ValueType::PhysicalAddress
        | ValueType::Ipv4
        | ValueType::Ipv6
        | ValueType::ZonedIpv4
        | ValueType::ZonedIpv6 => {
            let length = match kind {
                ValueType::Ipv4 => 4,
                ValueType::PhysicalAddress => 6,
                ValueType::ZonedIpv4 => 8,
                ValueType::Ipv6 => 16,
                _ => 20,
            };
            let used = take_arcs(rest, length);
            (bytes_text(kind, &to_octets(&used)), used)
        }
        ValueType::OctetString | ValueType::DisplayString => {
            let mut used = Vec::new();
            let length = match form {
                IndexEncoding {
                    is_implied: true, ..
                } => rest.len(),
                IndexEncoding { fixed_size: 0, .. } => {
                    used = take_arcs(rest, 1);
                    used[0] as usize
                }
                IndexEncoding { fixed_size, .. } => fixed_size,
            };
            let content = take_arcs(rest, length);
            used.extend(&content);
            (bytes_text(kind, &to_octets(&content)), used)
        }
        ValueType::InetAddress | ValueType::InetAddressMissingSize | ValueType::LldpPortId => {
            let whole = *rest;
            let before = if kind == ValueType::InetAddressMissingSize {
                1
            } else {
                2
            };
            let mut used = take_arcs(rest, before);

            if let Some(kind) = kind.by_number(used[0].into()) {
                let (text, content) = parse_next(rest, kind, IndexEncoding::default());
                used.extend(content);
                return (text, used);
            }

            *rest = whole;
            let is_implied = kind == ValueType::InetAddressMissingSize;
            let fixed_size = used.get(1).map_or(0, |length| *length as usize + 2);
            let form = IndexEncoding {
                fixed_size,
                is_implied,
                names: None,
            };
            parse_next(rest, ValueType::OctetString, form)
        }
    }
}

/// Consumes `count` sub-identifiers, padding with zeros because some devices omit trailing ones.
fn take_arcs(rest: &mut &[u32], count: usize) -> Vec<u32> {
    let count = count.min(PARTS_MAX);
    let (first, left) = rest.split_at(count.min(rest.len()));
    *rest = left;
    let mut first = first.to_vec();
    first.resize(count, 0);
    first
}

fn to_octets(parts: &[u32]) -> Vec<u8> {
    // Truncate to the low byte, as `snmp_exporter` does.
    parts.iter().map(|part| part.to_le_bytes()[0]).collect()
}

/// Formats `bytes` according to `kind`.
fn bytes_text(kind: ValueType, bytes: &[u8]) -> String {
    let hexadecimal = |bytes: &[u8]| HEXUPPER.encode(bytes);
    let joined = |parts: Vec<String>, by: &str| parts.join(by);
    match kind {
        ValueType::DisplayString => String::from_utf8_lossy(bytes).into_owned(),
        ValueType::PhysicalAddress => joined(bytes.chunks(1).map(hexadecimal).collect(), ":"),
        ValueType::Ipv4 => joined(bytes.iter().map(u8::to_string).collect(), "."),
        ValueType::Ipv6 => joined(bytes.chunks(2).map(hexadecimal).collect(), ":"),
        ValueType::ZonedIpv4 | ValueType::ZonedIpv6 => {
            let Some((address, zone)) = bytes.split_last_chunk() else {
                return hexadecimal(bytes);
            };
            let plain = match kind {
                ValueType::ZonedIpv4 => ValueType::Ipv4,
                _ => ValueType::Ipv6,
            };
            format!(
                "{}%{}",
                bytes_text(plain, address),
                u32::from_be_bytes(*zone)
            )
        }
        _ if bytes.is_empty() => String::new(),
        _ => format!("0x{}", hexadecimal(bytes)),
    }
}

/// Formats an object's value.
pub(super) fn value_text(value: &Value, kind: ValueType, display_hint: &str) -> String {
    let bytes = match value {
        Value::Integer(number) => return number.to_string(),
        Value::Counter32(number)
        | Value::Gauge32(number)
        | Value::UInteger32(number)
        | Value::TimeTicks(number) => return number.to_string(),
        Value::Counter64(number) => return number.to_string(),
        Value::ObjectIdentifier(oid) => return oid.to_string(),
        Value::IpAddress(address) => return bytes_text(ValueType::Ipv4, address),
        Value::OctetString(bytes) | Value::Nsap(bytes) => bytes,
        Value::Opaque(bytes) => {
            let float = value.as_opaque_float().map(|float| float.to_string());
            let double = || value.as_opaque_double().map(|double| double.to_string());
            match float.or_else(double) {
                Some(number) => return number,
                None => bytes,
            }
        }
        _ => return String::new(),
    };
    if kind == ValueType::OctetString
        && let Some(text) = format_with_hint(display_hint.as_bytes(), bytes)
    {
        return text;
    }
    match kind {
        ValueType::OctetString | ValueType::DisplayString => bytes_text(kind, bytes),
        // Decode the bytes like an index.
        kind => {
            let parts: Vec<u32> = bytes.iter().map(|byte| u32::from(*byte)).collect();
            parse_next(&mut &*parts, kind, IndexEncoding::default()).0
        }
    }
}

/// Converts an object's value to a number, or 0 if it is not numeric.
pub(super) fn to_number(value: &Value) -> f64 {
    match value {
        Value::Integer(number) => f64::from(*number),
        Value::Counter32(number)
        | Value::Gauge32(number)
        | Value::UInteger32(number)
        | Value::TimeTicks(number) => f64::from(*number),
        Value::Counter64(number) => crate::files::count(*number),
        Value::Opaque(_) => {
            let float = value.as_opaque_float().map(f64::from);
            float.or_else(|| value.as_opaque_double()).unwrap_or(0.0)
        }
        _ => 0.0,
    }
}

/// Formats bytes with a `DISPLAY-HINT` (RFC 2579, section 3.1). Returns `None` if the hint is empty
/// or invalid.
fn format_with_hint(hint: &[u8], mut bytes: &[u8]) -> Option<String> {
    if hint.is_empty() || bytes.is_empty() {
        return None;
    }

    let mut text = Vec::new();
    let mut rest = hint;
    let mut last = hint;

    while !bytes.is_empty() {
        // The last specification repeats for the remaining bytes.
        if rest.is_empty() {
            rest = last;
        }
        last = rest;
        let part = DisplayHintSpec::parse_next(&mut rest)?;
        let repeat = if part.is_repeated {
            usize::from(*bytes.split_off_first()?)
        } else {
            1
        };
        for round in 1..=repeat {
            if bytes.is_empty() {
                break;
            }
            let (taken, left) = bytes.split_at(part.length.min(bytes.len()));
            bytes = left;
            part.write(taken, &mut text)?;
            let is_last = round == repeat && part.terminator.is_some();
            if !bytes.is_empty() && !is_last {
                text.extend(part.separator);
            }
        }
        if !bytes.is_empty() {
            text.extend(part.terminator);
        }
        if part.length == 0 && !part.is_repeated && rest.is_empty() {
            // Consuming no bytes would loop forever.
            return None;
        }
    }
    Some(String::from_utf8_lossy(&text).into_owned())
}

/// One format specification of a display hint.
struct DisplayHintSpec {
    is_repeated: bool,
    length: usize,
    format: u8,
    separator: Option<u8>,
    terminator: Option<u8>,
}

impl DisplayHintSpec {
    fn parse_next(rest: &mut &[u8]) -> Option<Self> {
        let is_repeated = rest.first() == Some(&b'*');
        if is_repeated {
            *rest = &rest[1..];
        }
        let digits = rest.iter().take_while(|byte| byte.is_ascii_digit()).count();
        let length = std::str::from_utf8(&rest[..digits]).ok()?.parse().ok()?;
        *rest = &rest[digits..];
        let format = *rest.split_off_first()?;
        let mut sign = || {
            let first = rest.first().copied();
            let first = first.filter(|byte| !byte.is_ascii_digit() && *byte != b'*')?;
            *rest = &rest[1..];
            Some(first)
        };
        let separator = sign();
        let terminator = if is_repeated { sign() } else { None };
        Some(Self {
            is_repeated,
            length,
            format,
            separator,
            terminator,
        })
    }

    fn write(&self, bytes: &[u8], text: &mut Vec<u8>) -> Option<()> {
        let number = || {
            let is_one = bytes.len() <= size_of::<u64>();
            let add = |sum: u64, byte: &u8| sum << 8 | u64::from(*byte);
            is_one.then(|| bytes.iter().fold(0, add))
        };
        match self.format {
            b'd' => text.extend(number()?.to_string().bytes()),
            b'o' => text.extend(format!("{:o}", number()?).bytes()),
            b'x' => text.extend(HEXUPPER.encode(bytes).bytes()),
            b'a' | b't' => text.extend(bytes),
            _ => return None,
        }
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use async_snmp::Oid;
    use proptest::prelude::*;

    use super::*;

    /// Type, encoding, index, expected text, and expected remainder of the index.
    type Case<'a> = (&'a str, IndexEncoding<'a>, &'a [u32], &'a str, &'a [u32]);

    #[test]
    fn formats_indexes() {
        let fixed = |fixed_size| IndexEncoding {
            fixed_size,
            ..IndexEncoding::default()
        };
        let implied = IndexEncoding {
            is_implied: true,
            ..IndexEncoding::default()
        };
        let default = IndexEncoding::default();
        let v6 = [2, 16, 32, 1, 13, 184, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1];

        let table: &[Case] = &[
            ("gauge", default, &[4, 5], "4", &[5]),
            ("gauge", default, &[], "0", &[]),
            (
                "PhysAddress48",
                default,
                &[1, 2, 3, 4, 5, 255, 7],
                "01:02:03:04:05:FF",
                &[7],
            ),
            ("OctetString", default, &[2, 65, 66, 9], "0x4142", &[9]),
            ("OctetString", default, &[0, 9], "", &[9]),
            ("DisplayString", default, &[2, 65, 66, 9], "AB", &[9]),
            ("DisplayString", fixed(1), &[65, 66], "A", &[66]),
            ("DisplayString", implied, &[65, 66], "AB", &[]),
            ("InetAddressIPv4", default, &[10, 0, 0, 1], "10.0.0.1", &[]),
            (
                "InetAddress",
                default,
                &[1, 4, 10, 0, 0, 1, 3],
                "10.0.0.1",
                &[3],
            ),
            (
                "InetAddress",
                default,
                &v6,
                "2001:0DB8:0000:0000:0000:0000:0000:0001",
                &[],
            ),
            (
                "InetAddress",
                default,
                &[16, 2, 65, 66, 3],
                "0x10024142",
                &[3],
            ),
            (
                "InetAddressMissingSize",
                default,
                &[1, 10, 0, 0, 1],
                "10.0.0.1",
                &[],
            ),
            ("InetAddressMissingSize", default, &[16, 10], "0x100A", &[]),
            (
                "InetAddress",
                default,
                &[3, 8, 10, 0, 0, 1, 0, 0, 1, 2, 7],
                "10.0.0.1%258",
                &[7],
            ),
        ];

        for (name, form, index, text, left) in table {
            let mut rest = *index;
            let taken = parse_next(&mut rest, ValueType::from_name(name).unwrap(), *form);
            assert_eq!((&*taken.0, rest), (*text, *left), "{name} of {index:?}");
        }
    }

    #[test]
    fn converts_values_to_text_and_numbers() {
        let bytes = |text: &[u8]| Value::OctetString(text.to_vec().into());
        let opaque = Value::Opaque(vec![0x9f, 0x78, 4, 0x3f, 0x80, 0, 0].into());
        for (value, kind, hint, text, expected) in [
            (Value::Integer(-3), ValueType::DisplayString, "", "-3", -3.0),
            (
                Value::Counter64(1 << 60),
                ValueType::Number,
                "",
                "1152921504606846976",
                1.152_921_504_606_847e18,
            ),
            (bytes(b"eth0"), ValueType::DisplayString, "", "eth0", 0.0),
            (
                bytes(b"\xff"),
                ValueType::DisplayString,
                "",
                "\u{fffd}",
                0.0,
            ),
            (bytes(&[0, 1]), ValueType::OctetString, "", "0x0001", 0.0),
            (
                bytes(&[0, 26, 43]),
                ValueType::OctetString,
                "1x:",
                "00:1A:2B",
                0.0,
            ),
            (
                bytes(&[0, 26, 43]),
                ValueType::OctetString,
                "no",
                "0x001A2B",
                0.0,
            ),
            (
                bytes(&[1, 2, 3, 4, 5, 6]),
                ValueType::PhysicalAddress,
                "",
                "01:02:03:04:05:06",
                0.0,
            ),
            (
                Value::IpAddress([10, 0, 0, 1]),
                ValueType::Ipv4,
                "",
                "10.0.0.1",
                0.0,
            ),
            (
                Value::ObjectIdentifier(Oid::parse("1.3.6").unwrap()),
                ValueType::OctetString,
                "",
                "1.3.6",
                0.0,
            ),
            (opaque, ValueType::OctetString, "", "1", 1.0),
            (Value::Null, ValueType::OctetString, "", "", 0.0),
        ] {
            assert_eq!(value_text(&value, kind, hint), text, "{value:?}");
            assert_eq!(to_number(&value), expected, "{value:?}");
        }
    }

    #[test]
    fn applies_display_hints() {
        let date = &[7, 0xe8, 5, 1, 13, 30, 15, 0, b'+', 2, 0][..];
        for (hint, bytes, expected) in [
            ("1d.1d.1d.1d", &[192, 168, 1, 1][..], Some("192.168.1.1")),
            ("255a", b"Hello", Some("Hello")),
            (
                "2d-1d-1d,1d:1d:1d.1d,1a1d:1d",
                date,
                Some("2024-5-1,13:30:15.0,+2:0"),
            ),
            ("*1x:/1x:", &[2, 0xaa, 0xbb, 0xcc], Some("AA:BB/CC")),
            ("1o", &[8], Some("10")),
            ("0a", b"ab", None),
            ("x", b"ab", None),
            ("1z", b"ab", None),
            ("9d", b"123456789", None),
            ("99999999999999999999999d", b"a", None),
        ] {
            assert_eq!(
                format_with_hint(hint.as_bytes(), bytes).as_deref(),
                expected,
                "{hint}"
            );
        }
    }

    proptest! {
        /// Arbitrary device data must yield a string of bounded length.
        #[test]
        fn formatted_length_is_bounded(
            parts in prop::collection::vec(prop_oneof![0..300u32, any::<u32>()], 0..40),
            bytes in prop::collection::vec(any::<u8>(), 0..40),
            hint in "[*0-9adxot:./]{0,9}",
            fixed_size in prop_oneof![0..20usize, any::<usize>()],
            is_implied: bool,
        ) {
            for name in [
                "gauge", "PhysAddress48", "OctetString", "DisplayString", "InetAddressIPv4", "InetAddressIPv6",
                "EnumAsInfo", "InetAddress", "InetAddressMissingSize", "LldpPortId",
            ] {
                let kind = ValueType::from_name(name).unwrap();
                let form = IndexEncoding { fixed_size, is_implied, names: None };
                let (text, _) = parse_next(&mut &*parts, kind, form);
                prop_assert!(text.len() <= 4 * PARTS_MAX);
                let text = value_text(&Value::OctetString(bytes.clone().into()), kind, &hint);
                prop_assert!(text.len() <= 4 * PARTS_MAX + 40 * bytes.len());
            }
        }
    }
}
