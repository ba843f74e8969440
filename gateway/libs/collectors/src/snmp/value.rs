//! Converts object values to strings and numbers.

use async_snmp::Value;
use decoders::snmp::{ValueType, format_octets};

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
        Value::IpAddress(address) => return format_octets(address, ValueType::Ipv4, ""),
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

    format_octets(bytes, kind, display_hint)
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

#[cfg(test)]
mod tests {
    use async_snmp::Oid;

    use super::*;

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
}
