//! Names of DNS record types, classes and response codes.

/// Record types in use, from the IANA registry.
const TYPES: [(&str, u16); 86] = [
    ("A", 1),
    ("NS", 2),
    ("MD", 3),
    ("MF", 4),
    ("CNAME", 5),
    ("SOA", 6),
    ("MB", 7),
    ("MG", 8),
    ("MR", 9),
    ("NULL", 10),
    ("PTR", 12),
    ("HINFO", 13),
    ("MINFO", 14),
    ("MX", 15),
    ("TXT", 16),
    ("RP", 17),
    ("AFSDB", 18),
    ("X25", 19),
    ("ISDN", 20),
    ("RT", 21),
    ("NSAP-PTR", 23),
    ("SIG", 24),
    ("KEY", 25),
    ("PX", 26),
    ("GPOS", 27),
    ("AAAA", 28),
    ("LOC", 29),
    ("NXT", 30),
    ("EID", 31),
    ("NIMLOC", 32),
    ("SRV", 33),
    ("ATMA", 34),
    ("NAPTR", 35),
    ("KX", 36),
    ("CERT", 37),
    ("DNAME", 39),
    ("OPT", 41),
    ("APL", 42),
    ("DS", 43),
    ("SSHFP", 44),
    ("IPSECKEY", 45),
    ("RRSIG", 46),
    ("NSEC", 47),
    ("DNSKEY", 48),
    ("DHCID", 49),
    ("NSEC3", 50),
    ("NSEC3PARAM", 51),
    ("TLSA", 52),
    ("SMIMEA", 53),
    ("HIP", 55),
    ("NINFO", 56),
    ("RKEY", 57),
    ("TALINK", 58),
    ("CDS", 59),
    ("CDNSKEY", 60),
    ("OPENPGPKEY", 61),
    ("CSYNC", 62),
    ("ZONEMD", 63),
    ("SVCB", 64),
    ("HTTPS", 65),
    ("SPF", 99),
    ("UINFO", 100),
    ("UID", 101),
    ("GID", 102),
    ("UNSPEC", 103),
    ("NID", 104),
    ("L32", 105),
    ("L64", 106),
    ("LP", 107),
    ("EUI48", 108),
    ("EUI64", 109),
    ("TKEY", 249),
    ("TSIG", 250),
    ("IXFR", 251),
    ("AXFR", 252),
    ("MAILB", 253),
    ("MAILA", 254),
    ("ANY", 255),
    ("URI", 256),
    ("CAA", 257),
    ("AVC", 258),
    ("AMTRELAY", 260),
    ("TA", 32768),
    ("DLV", 32769),
    ("NXNAME", 128),
    ("RESINFO", 261),
];

const CLASSES: [(&str, u16); 6] = [
    ("IN", 1),
    ("CS", 2),
    ("CH", 3),
    ("HS", 4),
    ("NONE", 254),
    ("ANY", 255),
];

/// Response codes.
const CODES: [(&str, u16); 21] = [
    ("NOERROR", 0),
    ("FORMERR", 1),
    ("SERVFAIL", 2),
    ("NXDOMAIN", 3),
    ("NOTIMP", 4),
    ("NOTIMPL", 4),
    ("REFUSED", 5),
    ("YXDOMAIN", 6),
    ("YXRRSET", 7),
    ("NXRRSET", 8),
    ("NOTAUTH", 9),
    ("NOTZONE", 10),
    ("BADSIG", 16),
    ("BADVERS", 16),
    ("BADKEY", 17),
    ("BADTIME", 18),
    ("BADMODE", 19),
    ("BADNAME", 20),
    ("BADALG", 21),
    ("BADTRUNC", 22),
    ("BADCOOKIE", 23),
];

fn find_number(table: &[(&str, u16)], name: &str) -> Option<u16> {
    let entry = table.iter().find(|(known, _)| *known == name);
    entry.map(|(_, number)| *number)
}

fn find_name(table: &'static [(&str, u16)], number: u16) -> Option<&'static str> {
    let entry = table.iter().find(|(_, known)| *known == number);
    entry.map(|(name, _)| *name)
}

/// Looks up a record type by its name.
pub fn type_number(name: &str) -> Option<u16> {
    find_number(&TYPES, name)
}

/// Looks up a class by its name.
pub fn class_number(name: &str) -> Option<u16> {
    find_number(&CLASSES, name)
}

/// Looks up a response code by its name.
pub fn code_number(name: &str) -> Option<u16> {
    find_number(&CODES, name)
}

pub(super) fn type_name(number: u16) -> String {
    find_name(&TYPES, number).map_or_else(|| format!("TYPE{number}"), str::to_owned)
}

pub(super) fn class_name(number: u16) -> String {
    find_name(&CLASSES, number).map_or_else(|| format!("CLASS{number}"), str::to_owned)
}

/// Returns the name of a response code, or its number if it is unknown.
pub fn code_name(number: u16) -> String {
    find_name(&CODES, number).map_or_else(|| number.to_string(), str::to_owned)
}
