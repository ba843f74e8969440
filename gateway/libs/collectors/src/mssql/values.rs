//! Formats SQL Server values as strings.

use std::fmt::Write as _;

use jiff::{
    SignedDuration,
    civil::{DateTime, datetime},
};
use tiberius::{
    ColumnData, ColumnType,
    time::{DateTime2, Time},
};

/// Day zero of `datetime` and `smalldatetime`.
const YEAR_1900: DateTime = datetime(1900, 1, 1, 0, 0, 0, 0);

/// Day zero of the other date types.
const YEAR_1: DateTime = datetime(1, 1, 1, 0, 0, 0, 0);

/// Formats a value. Returns `None` for `NULL` and for dates that are out of range.
pub(super) fn format_value(kind: ColumnType, value: &ColumnData<'_>) -> Option<String> {
    Some(match *value {
        ColumnData::U8(value) => value?.to_string(),
        ColumnData::I16(value) => value?.to_string(),
        ColumnData::I32(value) => value?.to_string(),
        ColumnData::I64(value) => value?.to_string(),
        ColumnData::F32(value) => value?.to_string(),
        ColumnData::F64(value) if matches!(kind, ColumnType::Money | ColumnType::Money4) => {
            format!("{:.4}", value?)
        }
        ColumnData::F64(value) => value?.to_string(),
        ColumnData::Bit(value) => u8::from(value?).to_string(),
        ColumnData::Numeric(Some(value)) if value.scale() == 0 => value.value().to_string(),
        ColumnData::Numeric(value) => value?.to_string(),
        ColumnData::Guid(value) => format!("{:X}", value?),
        ColumnData::String(ref value) => value.as_deref()?.to_owned(),
        ColumnData::Xml(ref value) => value.as_deref()?.to_string(),
        ColumnData::Binary(ref value) => {
            let mut text = "0x".to_owned();
            for byte in value.as_deref()? {
                let _ = write!(text, "{byte:02X}");
            }
            text
        }
        ColumnData::DateTime(value) => {
            // The unit is 1/300 of a second.
            let millis = (i64::from(value?.seconds_fragments()) * 1000 + 150) / 300;
            after(
                YEAR_1900,
                value?.days(),
                SignedDuration::from_millis(millis),
            )?
            .to_string()
        }
        ColumnData::SmallDateTime(value) => {
            // Despite the accessor's name, the unit is a minute.
            let time = SignedDuration::from_mins(value?.seconds_fragments().into());
            after(YEAR_1900, value?.days(), time)?.to_string()
        }
        ColumnData::Date(value) => after(YEAR_1, value?.days(), SignedDuration::ZERO)?
            .date()
            .to_string(),
        ColumnData::Time(value) => after(YEAR_1, 0, since_midnight(value?)?)?
            .time()
            .to_string(),
        ColumnData::DateTime2(value) => civil(value?)?.to_string(),
        // The time is stored in UTC.
        ColumnData::DateTimeOffset(value) => format!("{}Z", civil(value?.datetime2())?),
    })
}

fn after(epoch: DateTime, days: impl Into<i64>, time: SignedDuration) -> Option<DateTime> {
    epoch
        .checked_add(SignedDuration::from_hours(days.into() * 24) + time)
        .ok()
}

fn since_midnight(time: Time) -> Option<SignedDuration> {
    let unit = 10_i64.pow(9_u32.checked_sub(time.scale().into())?);
    let nanos = i64::try_from(time.increments()).ok()?.checked_mul(unit)?;
    Some(SignedDuration::from_nanos(nanos))
}

fn civil(value: DateTime2) -> Option<DateTime> {
    after(YEAR_1, value.date().days(), since_midnight(value.time())?)
}
