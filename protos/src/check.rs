//! Validates an encoded request, counts its contents and enforces limits in a single pass.
//!
//! It accepts exactly what the generated decoder accepts. Requests are merged without decoding, so
//! one that the backend cannot decode would fail the whole merged batch. This includes unusual
//! encodings (overlong varints, groups in unknown fields, duplicate fields) and the nesting limit
//! of 100. Only the budget is stricter. ID lengths, enum ranges and timestamps do not fail
//! validation.
//!
//! The pass is table-driven, with one action per message type and tag. Attributes, which make up
//! most fields, have a fast path in `attribute.rs`.

mod attribute;
mod counter;
mod skip;
mod table;
mod text;

use crate::budget::NESTING;
use crate::error::{RawError, WireErrorKind};
use crate::schema::MessageName;
use crate::{Budget, Counts, Signal, WireError, varint};
use counter::BudgetCounter;
use table::{MessageTable, ScalarKind, TagAction};

pub(crate) use text::is_ascii;

/// Validates an encoded `ExportLogsServiceRequest`, `ExportMetricsServiceRequest` or
/// `ExportTraceServiceRequest` and counts its contents without allocating.
///
/// Counts reflect the wire: a singular field that occurs twice counts twice, although a decoder
/// would merge or replace it.
///
/// # Errors
/// Fails if the body is malformed or exceeds `budget` (see [`WireErrorKind::is_limit`]).
pub fn check(signal: Signal, body: &[u8], budget: &Budget) -> Result<Counts, WireError> {
    check_message(MessageName::request(signal), body, budget)
}

/// Like [`check`], for a message of type `root`.
pub(crate) fn check_message(
    root: MessageName,
    body: &[u8],
    budget: &Budget,
) -> Result<Counts, WireError> {
    walk_message(root, body, budget).map_err(|fault| WireError::locate(root, body, fault))
}

/// What one message of this type adds to [`Counts::heap_estimate`], without its contents.
#[inline]
pub(crate) fn heap_estimate(name: MessageName) -> u64 {
    u64::from(MessageTable::for_message(name).heap)
}

/// An enclosing message on the parser's stack.
#[derive(Clone, Copy)]
struct StackFrame {
    end: usize,
    shape: &'static MessageTable,
}

fn walk_message(root: MessageName, body: &[u8], budget: &Budget) -> Result<Counts, RawError> {
    let levels = budget.levels();
    let mut table = MessageTable::for_message(root);
    let mut frames = [StackFrame {
        end: 0,
        shape: table,
    }; NESTING as usize];
    let mut depth = 0;
    let mut window = body;
    let mut counter = BudgetCounter::new(budget);
    let mut at = 0;

    loop {
        let Some(&first) = window.get(at) else {
            if depth == 0 {
                return counter.finish(body.len());
            }
            depth -= 1;
            window = &body[..frames[depth].end];
            table = frames[depth].shape;
            continue;
        };

        let (action, value) = if first < 0x80 {
            (table.actions[usize::from(first)], at + 1)
        } else {
            table.long_key(window, at)?
        };
        at = match action {
            TagAction::Varint => skip_varint(window, at, value)?,
            TagAction::Fixed64 => skip_fixed(window, at, value, 8)?,
            TagAction::Fixed32 => skip_fixed(window, at, value, 4)?,
            TagAction::Text => check_string(window, at, value)?,
            TagAction::Bytes => delimited_range(window, at, value)?.1,
            TagAction::Id(length) => {
                let (start, end) = delimited_range(window, at, value)?;
                counter.id(&window[start..end], length);
                end
            }
            TagAction::OwnId(length) => {
                let (start, end) = delimited_range(window, at, value)?;
                counter.required_id(&window[start..end], length);
                end
            }
            TagAction::OwnName => {
                let (start, end) = delimited_range(window, at, value)?;
                counter.required_name(start < end);
                check_string(window, at, value)?
            }
            TagAction::Message(name) => {
                if name == MessageName::KeyValue && first < 0x80 && levels - depth >= 2 {
                    let end = skip_attributes(body, at, window.len(), &mut counter)?;
                    if end > at {
                        at = end;
                        continue;
                    }
                }

                let (start, end) = delimited_range(window, at, value)?;
                let inner = MessageTable::for_message(name);
                counter.add(inner, at)?;
                if depth == levels {
                    return Err(RawError::new(at, WireErrorKind::Depth(levels as u32)));
                }
                frames[depth] = StackFrame {
                    end: window.len(),
                    shape: table,
                };
                depth += 1;
                window = &body[..end];
                table = inner;
                start
            }
            TagAction::Repeated(scalar) => check_repeated(window, at, value, scalar, &mut counter)?,
            TagAction::Unknown => skip::unknown(window, at, levels, levels - depth)?,
            TagAction::Mismatch => return Err(skip::mismatch(window, at)),
        };
    }
}

/// Counts a run of simple attributes that starts with the one-byte tag at `at`. Returns the end of
/// the run, at most `end`.
#[inline(always)]
fn skip_attributes(
    body: &[u8],
    mut at: usize,
    end: usize,
    counter: &mut BudgetCounter,
) -> Result<usize, RawError> {
    let key = body[at];
    while let Some(length) = attribute::plain_length(&body[at..], key)
        && length <= end - at
    {
        counter.add(MessageTable::for_message(MessageName::KeyValue), at)?;
        counter.add(MessageTable::for_message(MessageName::AnyValue), at)?;
        at += length;
    }
    Ok(at)
}

// The functions below return the end offset of the value at `value`. Errors are reported at the
// field's tag, `at`.

#[inline(always)]
fn skip_varint(window: &[u8], at: usize, value: usize) -> Result<usize, RawError> {
    match varint::read(window, value) {
        Some((_, end)) => Ok(end),
        None => Err(RawError::new(at, WireErrorKind::Number)),
    }
}

#[inline(always)]
fn skip_fixed(window: &[u8], at: usize, value: usize, width: usize) -> Result<usize, RawError> {
    if window.len() - value < width {
        return Err(RawError::new(at, WireErrorKind::Truncated));
    }
    Ok(value + width)
}

/// Returns the start and end offsets of a length-delimited value.
#[inline(always)]
fn delimited_range(window: &[u8], at: usize, value: usize) -> Result<(usize, usize), RawError> {
    let Some((len, start)) = varint::read(window, value) else {
        return Err(RawError::new(at, WireErrorKind::Number));
    };
    if len > (window.len() - start) as u64 {
        return Err(RawError::new(at, WireErrorKind::Truncated));
    }
    Ok((start, start + len as usize))
}

#[inline(always)]
fn check_string(window: &[u8], at: usize, value: usize) -> Result<usize, RawError> {
    let (start, end) = delimited_range(window, at, value)?;
    let content = &window[start..end];
    if text::is_valid(content) {
        Ok(end)
    } else {
        Err(RawError::new(
            start + text::valid_len(content),
            WireErrorKind::Utf8,
        ))
    }
}

/// Validates one value of a repeated field, or a packed run.
fn check_repeated(
    window: &[u8],
    at: usize,
    value: usize,
    scalar: ScalarKind,
    counter: &mut BudgetCounter,
) -> Result<usize, RawError> {
    match scalar {
        ScalarKind::Text => {
            counter.add_string(at)?;
            check_string(window, at, value)
        }
        ScalarKind::Varint => {
            counter.add_numbers(1);
            skip_varint(window, at, value)
        }
        ScalarKind::Fixed64 => {
            counter.add_numbers(1);
            skip_fixed(window, at, value, 8)
        }
        ScalarKind::PackedVarints => {
            let (mut next, end) = delimited_range(window, at, value)?;
            let run = &window[..end];
            while next < end {
                next = skip_varint(run, at, next)?;
                counter.add_numbers(1);
            }
            Ok(end)
        }
        ScalarKind::PackedFixed64s => {
            let (start, end) = delimited_range(window, at, value)?;
            if !(end - start).is_multiple_of(8) {
                return Err(RawError::new(at, WireErrorKind::Truncated));
            }
            counter.add_numbers((end - start) as u64 / 8);
            Ok(end)
        }
    }
}

#[cfg(test)]
mod tests;
