//! `stage.geoip`: looks up IP addresses in a MaxMind database.

use std::{collections::BTreeMap, net::IpAddr};

use engine::graph::{ComponentError, ErrorContext};
use maxminddb::{LookupResult, MaxMindDbError, PathElement, Reader};
use serde_json::Value as Json;
use support::ArgumentError;

use super::{
    jmespath::JmesPath,
    json::simple,
    line::{ExtractedValue, ExtractedValues, PipelineLine},
    stage::LineStage,
};

/// Looks up the location of an IP address. Results become extracted values whose names start with
/// `geoip_`.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
#[arguments(validate = Self::check)]
pub struct GeoIpStage {
    /// Maps extracted value names to `JMESPath` expressions that are evaluated on the database
    /// record. An empty expression defaults to the name.
    #[attr(default)]
    custom_lookups: BTreeMap<String, String>,
    /// Path of the database. It is loaded into memory when the configuration is loaded.
    #[attr(file)]
    db: String,
    /// Type of the database. `city` sets `geoip_city_name`, `geoip_country_name`,
    /// `geoip_country_code`, `geoip_continent_name`, `geoip_continent_code`,
    /// `geoip_location_latitude`, `geoip_location_longitude`, `geoip_postal_code`,
    /// `geoip_timezone`, `geoip_subdivision_name` and `geoip_subdivision_code`. `country` sets the
    /// country and continent values. `asn` sets `geoip_autonomous_system_number` and
    /// `geoip_autonomous_system_organization`.
    #[attr]
    db_type: Option<DatabaseType>,
    /// Name of the extracted value that contains the IP address.
    #[attr]
    source: String,
}

/// The type of a database.
#[derive(syntax::Keyword, Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DatabaseType {
    /// Autonomous systems and their operators.
    #[keyword("asn")]
    Asn,
    /// Cities.
    #[keyword("city")]
    City,
    /// Countries.
    #[keyword("country")]
    Country,
}

/// The name of an extracted value and its path in a database record.
type Field = (&'static str, &'static [PathElement<'static>]);

const fn at(name: &'static str) -> PathElement<'static> {
    PathElement::Key(name)
}

const COUNTRY: &[Field] = &[
    (
        "geoip_country_name",
        &[at("country"), at("names"), at("en")],
    ),
    ("geoip_country_code", &[at("country"), at("iso_code")]),
    (
        "geoip_continent_name",
        &[at("continent"), at("names"), at("en")],
    ),
    ("geoip_continent_code", &[at("continent"), at("code")]),
];

/// The most specific subdivision comes last.
const SUBDIVISION: PathElement<'static> = PathElement::IndexFromEnd(0);

const CITY: &[Field] = &[
    ("geoip_city_name", &[at("city"), at("names"), at("en")]),
    ("geoip_postal_code", &[at("postal"), at("code")]),
    ("geoip_timezone", &[at("location"), at("time_zone")]),
    (
        "geoip_subdivision_name",
        &[at("subdivisions"), SUBDIVISION, at("names"), at("en")],
    ),
    (
        "geoip_subdivision_code",
        &[at("subdivisions"), SUBDIVISION, at("iso_code")],
    ),
];

const COORDINATES: [Field; 2] = [
    ("geoip_location_latitude", &[at("location"), at("latitude")]),
    (
        "geoip_location_longitude",
        &[at("location"), at("longitude")],
    ),
];

const NUMBER: Field = (
    "geoip_autonomous_system_number",
    &[at("autonomous_system_number")],
);

const ORGANIZATION: &[Field] = &[(
    "geoip_autonomous_system_organization",
    &[at("autonomous_system_organization")],
)];

/// `stage.geoip`, with its database loaded.
pub(super) struct GeoIpLookup {
    database: Reader<Vec<u8>>,
    kind: Option<DatabaseType>,
    custom: Vec<(String, JmesPath)>,
    source: String,
}

impl GeoIpStage {
    fn check(&self) -> Result<(), ArgumentError> {
        for (argument, value) in [("db", &self.db), ("source", &self.source)] {
            if value.is_empty() {
                return Err(ArgumentError::new(argument, "must not be empty"));
            }
        }
        if self.db_type.is_none() && self.custom_lookups.is_empty() {
            return Err(ArgumentError::new(
                "db_type",
                "or custom_lookups must be set",
            ));
        }
        let custom = JmesPath::named(&self.custom_lookups);
        custom
            .map(drop)
            .map_err(|error| ArgumentError::new("custom_lookups", error))
    }

    /// Loads the database.
    ///
    /// # Errors
    /// Fails if the file is unreadable or not a MaxMind database.
    pub(super) fn build(&self) -> Result<GeoIpLookup, ComponentError> {
        let database = Reader::open_readfile(&self.db);
        Ok(GeoIpLookup {
            database: database.with_context(|| format!("stage.geoip: {}", self.db))?,
            kind: self.db_type,
            custom: JmesPath::named(&self.custom_lookups)?,
            source: self.source.clone(),
        })
    }
}

impl LineStage for GeoIpLookup {
    fn apply(&self, line: &mut PipelineLine) -> bool {
        let address = line.extracted.text(&self.source);
        let address = address.and_then(|text| text.parse::<IpAddr>().ok());
        if let Some(address) = address
            && let Err(error) = self.lookup(address, &mut line.extracted)
        {
            tracing::debug!(%address, "GeoIP lookup failed: {error}");
        }
        true
    }
}

impl GeoIpLookup {
    fn lookup(&self, address: IpAddr, values: &mut ExtractedValues) -> Result<(), MaxMindDbError> {
        let found = self.database.lookup(address)?;
        match self.kind {
            None => {}
            Some(DatabaseType::Country) => lookup_strings(&found, COUNTRY, values)?,
            Some(DatabaseType::City) => {
                lookup_strings(&found, COUNTRY, values)?;
                lookup_strings(&found, CITY, values)?;
                let [latitude, longitude] = COORDINATES.map(|(_, path)| number(&found, path));
                let place = [latitude?, longitude?];
                if place.iter().any(|degrees| *degrees != 0.0) {
                    for ((name, _), degrees) in COORDINATES.iter().zip(place) {
                        values.set(name, ExtractedValue::Number(degrees));
                    }
                }
            }
            Some(DatabaseType::Asn) => {
                lookup_strings(&found, ORGANIZATION, values)?;
                let (name, path) = NUMBER;
                let system = found
                    .decode_path::<u32>(path)?
                    .filter(|system| *system != 0);
                if let Some(system) = system {
                    values.set(name, ExtractedValue::Number(f64::from(system)));
                }
            }
        }
        if !self.custom.is_empty()
            && let Some(record) = found.decode::<Json>()?
        {
            for (name, path) in &self.custom {
                match path.search(&record) {
                    None | Some(Json::Null) => {}
                    Some(value) => values.set(name, simple(&value)),
                }
            }
        }
        Ok(())
    }
}

type Record<'d> = LookupResult<'d, Vec<u8>>;

fn lookup_strings(
    record: &Record<'_>,
    fields: &[Field],
    values: &mut ExtractedValues,
) -> Result<(), MaxMindDbError> {
    for (name, path) in fields {
        let text = record.decode_path::<&str>(path)?;
        if let Some(text) = text.filter(|text| !text.is_empty()) {
            values.set_text(name, text);
        }
    }
    Ok(())
}

fn number(record: &Record<'_>, path: &[PathElement<'_>]) -> Result<f64, MaxMindDbError> {
    record
        .decode_path::<f64>(path)
        .map(Option::unwrap_or_default)
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use support::testing::decode;

    use super::*;

    /// Encodes a value in the MaxMind DB format.
    fn encode(value: &Json, out: &mut Vec<u8>) {
        let mut begin = |kind: u8, size: usize| match size {
            0..29 => out.push(kind << 5 | size as u8),
            _ => out.extend([kind << 5 | 29, (size - 29) as u8]),
        };
        match value {
            Json::String(text) => {
                begin(2, text.len());
                out.extend(text.as_bytes());
            }
            Json::Number(number) if number.is_f64() => {
                begin(3, 8);
                out.extend(number.as_f64().unwrap().to_be_bytes());
            }
            Json::Number(number) => {
                begin(6, 4);
                out.extend((number.as_u64().unwrap() as u32).to_be_bytes());
            }
            Json::Array(items) => {
                begin(0, items.len());
                out.push(4);
                items.iter().for_each(|item| encode(item, out));
            }
            Json::Object(members) => {
                begin(7, members.len());
                for (name, member) in members {
                    encode(&name.as_str().into(), out);
                    encode(member, out);
                }
            }
            other => panic!("cannot encode {other}"),
        }
    }

    /// Builds a database that contains only 1.2.3.0/24.
    fn database(record: &Json) -> Vec<u8> {
        const NODES: u32 = 24;
        let mut bytes = Vec::new();
        for node in 0..NODES {
            let next = if node + 1 < NODES {
                node + 1
            } else {
                NODES + 16
            };
            let bit = 0x0001_0203 >> (NODES - 1 - node) & 1;
            for side in 0..2 {
                let to = if side == bit { next } else { NODES };
                bytes.extend(&to.to_be_bytes()[1..]);
            }
        }
        bytes.extend([0; 16]);
        encode(record, &mut bytes);
        bytes.extend(b"\xab\xcd\xefMaxMind.com");
        // Each metadata field has its own integer width.
        let numbers: [(&str, u8, u64); 6] = [
            ("node_count", 4, NODES.into()),
            ("record_size", 2, 24),
            ("ip_version", 2, 4),
            ("binary_format_major_version", 2, 2),
            ("binary_format_minor_version", 2, 0),
            ("build_epoch", 8, 1),
        ];
        bytes.push(7 << 5 | 9);
        for (name, size, number) in numbers {
            encode(&name.into(), &mut bytes);
            match size {
                2 => bytes.push(5 << 5 | size),
                4 => bytes.push(6 << 5 | size),
                _ => bytes.extend([size, 2]),
            }
            bytes.extend(&number.to_be_bytes()[8 - usize::from(size)..]);
        }
        for (name, value) in [
            ("database_type", json!("Test")),
            ("languages", json!(["en"])),
            ("description", json!({})),
        ] {
            encode(&name.into(), &mut bytes);
            encode(&value, &mut bytes);
        }
        bytes
    }

    /// Returns the values that the stage extracts for an address.
    fn lookup(record: &Json, arguments: &str, address: &str) -> String {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), database(record)).unwrap();
        let path = file.path().display();
        let text = format!("db = \"{path}\"\nsource = \"ip\"\n{arguments}");
        let stage = decode::<GeoIpStage>(&text).unwrap().build().unwrap();
        let mut line = PipelineLine::default();
        line.extracted.set_text("ip", address);
        assert!(stage.apply(&mut line));
        line.extracted.remove("ip");
        let values = line.extracted.iter();
        let shown = values.map(|(name, value)| format!("{name}={}", value.text().unwrap()));
        shown.collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn lookup_sets_extracted_values() {
        let record = json!({
            "city": {"names": {"de": "Köln", "en": "Cologne"}},
            "country": {"names": {"en": "Germany"}, "iso_code": "DE"},
            "location": {"latitude": 50.5, "longitude": 6.25, "time_zone": "Europe/Berlin"},
            "subdivisions": [{"iso_code": "X"}, {"iso_code": "NW", "names": {"en": "NRW"}}],
            "autonomous_system_number": 64500, "autonomous_system_organization": "Net",
            "ours": {"department": "shop", "floors": [1, 2]},
        });
        for (arguments, expected) in [
            (
                "db_type = \"city\"",
                "geoip_country_name=Germany geoip_country_code=DE geoip_city_name=Cologne \
                 geoip_timezone=Europe/Berlin geoip_subdivision_name=NRW geoip_subdivision_code=NW \
                 geoip_location_latitude=50.5 geoip_location_longitude=6.25",
            ),
            (
                "db_type = \"country\"",
                "geoip_country_name=Germany geoip_country_code=DE",
            ),
            (
                "db_type = \"asn\"",
                "geoip_autonomous_system_organization=Net geoip_autonomous_system_number=64500",
            ),
            (
                "custom_lookups = { team = \"ours.department\", f = \"ours.floors\", none = \"\" }",
                "f=[1,2] team=shop",
            ),
        ] {
            assert_eq!(lookup(&record, arguments, "1.2.3.4"), expected);
            for other in ["1.2.4.4", "::1", "nonsense"] {
                assert_eq!(lookup(&record, arguments, other), "", "{other}");
            }
        }
    }

    #[test]
    fn errors_name_the_invalid_argument() {
        let check = |text: &str| decode::<GeoIpStage>(text).map(drop).unwrap_err();
        for (text, words) in [
            ("db = \"x\"\nsource = \"ip\"", "db_type"),
            ("db = \"x\"\nsource = \"\"\ndb_type = \"asn\"", "source"),
            (
                "db = \"x\"\nsource = \"ip\"\ndb_type = \"planet\"",
                "db_type",
            ),
            (
                "db = \"x\"\nsource = \"ip\"\ncustom_lookups = { a = \"[\" }",
                "custom_lookups",
            ),
        ] {
            let error = check(text);
            assert!(error.contains(words), "{text}: {error}");
        }
        let text = "db = \"/none.mmdb\"\nsource = \"ip\"\ndb_type = \"asn\"";
        let built = decode::<GeoIpStage>(text).unwrap().build();
        assert!(built.err().unwrap().to_string().contains("/none.mmdb"));
    }
}
