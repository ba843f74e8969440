//! Decodes the octet strings and table indexes of SNMP objects.

use std::collections::BTreeMap;

use data_encoding::HEXUPPER;
use jiff::{civil, tz::Offset};

/// Maximum number of sub-identifiers in an OID, which also bounds any index component.
const PARTS_MAX: usize = 128;

/// Seconds between the NTP epoch (1900) and the Unix epoch.
const NTP_EPOCH: f64 = 2_208_988_800.0;

/// How to interpret the bytes of a value or index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ValueType {
    /// An integer.
    Number,
    /// A MAC address.
    PhysicalAddress,
    /// Arbitrary bytes, formatted as hexadecimal.
    OctetString,
    /// Text.
    DisplayString,
    /// An IPv4 address.
    Ipv4,
    /// An IPv6 address.
    Ipv6,
    /// An IPv4 address followed by a zone index.
    ZonedIpv4,
    /// An IPv6 address followed by a zone index.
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
    pub fn from_name(name: &str) -> Option<Self> {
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
    pub fn is_combined(self) -> bool {
        matches!(
            self,
            Self::InetAddress | Self::InetAddressMissingSize | Self::LldpPortId
        )
    }

    /// Resolves a combined type from the number that precedes it.
    pub fn by_number(self, number: i64) -> Option<Self> {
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
pub struct IndexEncoding<'a> {
    /// 0 if the component has a length prefix.
    pub fixed_size: usize,
    /// Whether the component consumes the rest of the index.
    pub is_implied: bool,
    /// The names of the values of an enumeration.
    pub names: Option<&'a BTreeMap<i64, String>>,
}

/// Consumes one index component from `rest`. Returns its text and the consumed sub-identifiers.
pub fn parse_next(rest: &mut &[u32], kind: ValueType, form: IndexEncoding) -> (String, Vec<u32>) {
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

/// Formats an octet string. The display hint applies only to [`ValueType::OctetString`].
pub fn format_octets(bytes: &[u8], kind: ValueType, display_hint: &str) -> String {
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

/// Converts a `DateAndTime` (RFC 2579) to Unix seconds. Assumes UTC if it has no offset.
pub fn decode_date(bytes: &[u8]) -> Option<f64> {
    let (&[high, low, month, day, hour, minute, second, _], zone) = bytes.split_first_chunk()?;
    let part = |byte: u8| i8::try_from(byte).ok();
    let offset = match *zone {
        [] => 0,
        [sign, hours, minutes] => {
            let seconds = i32::from(hours) * 3600 + i32::from(minutes) * 60;
            if sign == b'-' { -seconds } else { seconds }
        }
        _ => return None,
    };
    let year = i16::from_be_bytes([high, low]);
    // Clamp leap seconds.
    let second = part(second)?.min(59);
    let time = civil::DateTime::new(
        year,
        part(month)?,
        part(day)?,
        part(hour)?,
        part(minute)?,
        second,
        0,
    );
    let time = Offset::UTC.to_timestamp(time.ok()?).ok()?;
    Some((time.as_second() - i64::from(offset)) as f64)
}

/// Converts an NTP timestamp to Unix seconds.
pub fn decode_ntp_time(bytes: &[u8]) -> Option<f64> {
    let (seconds, fraction) = bytes.split_first_chunk()?;
    (fraction.len() >= 4).then(|| f64::from(u32::from_be_bytes(*seconds)) - NTP_EPOCH)
}

#[cfg(test)]
mod tests {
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
                let text = format_octets(&bytes, kind, &hint);
                prop_assert!(text.len() <= 4 * PARTS_MAX + 40 * bytes.len());
            }
        }
    }
}
