//! Formats DNS records for regular expression checks. As in blackbox_exporter, tabs separate the
//! header fields, and names stay in Punycode, which their `Display` implementation would decode.

pub mod names;

use base64::{Engine, prelude::BASE64_STANDARD};
use data_encoding::HEXUPPER;
use hickory_resolver::proto::{
    rr::{
        Name, RData, Record,
        rdata::{ANAME, CNAME, HTTPS, NS, PTR},
    },
    serialize::binary::{BinDecodable, BinDecoder},
};
use jiff::{Timestamp, tz::TimeZone};

use self::names::{class_name, type_name};

const DS: u16 = 43;
const RRSIG: u16 = 46;
const DNSKEY: u16 = 48;

/// Formats a record as one line of a zone file.
pub fn format_record(record: &Record) -> String {
    let kind = type_name(record.record_type().into());
    let class = class_name(record.dns_class.into());
    let data = format_data(&record.data);
    format!(
        "{}\t{}\t{class}\t{kind}\t{data}",
        record.name.to_ascii(),
        record.ttl
    )
}

fn format_data(data: &RData) -> String {
    match data {
        RData::ANAME(ANAME(name))
        | RData::CNAME(CNAME(name))
        | RData::NS(NS(name))
        | RData::PTR(PTR(name)) => name.to_ascii(),
        RData::MX(mail) => format!("{} {}", mail.preference, mail.exchange.to_ascii()),
        RData::SRV(service) => format!(
            "{} {} {} {}",
            service.priority,
            service.weight,
            service.port,
            service.target.to_ascii()
        ),
        RData::SOA(zone) => format!(
            "{} {} {} {} {} {} {}",
            zone.mname.to_ascii(),
            zone.rname.to_ascii(),
            zone.serial,
            zone.refresh,
            zone.retry,
            zone.expire,
            zone.minimum
        ),
        RData::SVCB(binding) | RData::HTTPS(HTTPS(binding)) => {
            let mut fields = vec![
                binding.svc_priority.to_string(),
                binding.target_name.to_ascii(),
            ];
            fields.extend(
                binding
                    .svc_params
                    .iter()
                    .map(|(key, value)| format!("{key}={value}")),
            );
            fields.join(" ")
        }
        RData::TXT(strings) => quote_strings(&strings.txt_data),
        RData::HINFO(machine) => quote_strings([&machine.cpu, &machine.os]),
        RData::CAA(authority) => {
            let value = quote_strings([&authority.value]);
            format!("{} {} {value}", authority.flags(), authority.tag)
        }
        RData::NAPTR(rule) => {
            let strings = quote_strings([&rule.flags, &rule.services, &rule.regexp]);
            let order = rule.order;
            let preference = rule.preference;
            format!(
                "{order} {preference} {strings} {}",
                rule.replacement.to_ascii()
            )
        }
        RData::Unknown { code, rdata } => {
            let bytes = &rdata.anything;
            format_dnssec(u16::from(*code), bytes).unwrap_or_else(|| format_unknown(bytes))
        }
        RData::NULL(null) => format_unknown(&null.anything),
        RData::OPT(_) => String::new(),
        others => others.to_string(),
    }
}

/// Formats data of an unknown type (RFC 3597).
fn format_unknown(bytes: &[u8]) -> String {
    format!("\\# {} {}", bytes.len(), HEXUPPER.encode(bytes))
}

/// Quotes and escapes character strings.
fn quote_strings<T: AsRef<[u8]>>(strings: impl IntoIterator<Item = T>) -> String {
    let quote = |text: T| {
        let characters = text.as_ref().iter().map(|byte| match byte {
            b'"' | b'\\' => format!("\\{}", char::from(*byte)),
            b' '..=b'~' => char::from(*byte).to_string(),
            byte => format!("\\{byte:03}"),
        });
        format!("\"{}\"", characters.collect::<String>())
    };
    let strings: Vec<String> = strings.into_iter().map(quote).collect();
    strings.join(" ")
}

/// Formats DNSSEC keys and signatures as in zone files.
fn format_dnssec(code: u16, bytes: &[u8]) -> Option<String> {
    let short = |at: usize| Some(u16::from_be_bytes(bytes.get(at..at + 2)?.try_into().ok()?));
    let long = |at: usize| Some(u32::from_be_bytes(bytes.get(at..at + 4)?.try_into().ok()?));
    let time = |at: usize| {
        let time = Timestamp::from_second(i64::from(long(at)?)).ok()?;
        let time = time.to_zoned(TimeZone::UTC);
        Some(time.strftime("%Y%m%d%H%M%S").to_string())
    };

    match code {
        DS => {
            let [algorithm, digest] = *bytes.get(2..4)? else {
                return None;
            };
            let key = short(0)?;
            Some(format!(
                "{key} {algorithm} {digest} {}",
                HEXUPPER.encode(&bytes[4..])
            ))
        }
        DNSKEY => {
            let [protocol, algorithm] = *bytes.get(2..4)? else {
                return None;
            };
            let key = BASE64_STANDARD.encode(&bytes[4..]);
            Some(format!("{} {protocol} {algorithm} {key}", short(0)?))
        }
        RRSIG => {
            let [algorithm, labels] = *bytes.get(2..4)? else {
                return None;
            };
            let mut rest = BinDecoder::new(bytes.get(18..)?);
            let signer = Name::read(&mut rest).ok()?.to_ascii();
            let signature = BASE64_STANDARD.encode(&bytes[18 + rest.index()..]);
            Some(format!(
                "{} {algorithm} {labels} {} {} {} {} {signer} {signature}",
                type_name(short(0)?),
                long(4)?,
                time(8)?,
                time(12)?,
                short(16)?,
            ))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use hickory_resolver::proto::rr::rdata::{MX, SOA, SRV, SVCB};

    use super::*;

    #[test]
    fn names_stay_in_punycode() {
        let host = "xn--bcher-kva.example.";
        let name = || Name::from_ascii(host).unwrap();

        for (data, expected) in [
            (RData::CNAME(CNAME(name())), format!("CNAME\t{host}")),
            (RData::MX(MX::new(1, name())), format!("MX\t1 {host}")),
            (
                RData::SRV(SRV::new(1, 2, 3, name())),
                format!("SRV\t1 2 3 {host}"),
            ),
            (
                RData::SOA(SOA::new(name(), name(), 1, 2, 3, 4, 5)),
                format!("SOA\t{host} {host} 1 2 3 4 5"),
            ),
            (
                RData::SVCB(SVCB::new(1, name(), Vec::new())),
                format!("SVCB\t1 {host}"),
            ),
        ] {
            let line = format_record(&Record::from_rdata(name(), 60, data));
            assert_eq!(line, format!("{host}\t60\tIN\t{expected}"));
        }
    }
}
