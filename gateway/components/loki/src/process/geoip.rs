//! `stage.geoip`: looks up IP addresses in a MaxMind database.

use std::{collections::BTreeMap, net::IpAddr};

use engine::graph::{ComponentError, ErrorContext};
use maxminddb::{LookupResult, MaxMindDbError, PathElement, Reader};
use serde_json::Value as Json;
use support::ArgumentError;

use super::{
    jmespath::JmesPath,
    json::to_extracted_value,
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
    pub(super) source: String,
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

const fn path_key(name: &'static str) -> PathElement<'static> {
    PathElement::Key(name)
}

const COUNTRY: &[Field] = &[
    (
        "geoip_country_name",
        &[path_key("country"), path_key("names"), path_key("en")],
    ),
    (
        "geoip_country_code",
        &[path_key("country"), path_key("iso_code")],
    ),
    (
        "geoip_continent_name",
        &[path_key("continent"), path_key("names"), path_key("en")],
    ),
    (
        "geoip_continent_code",
        &[path_key("continent"), path_key("code")],
    ),
];

/// The most specific subdivision comes last.
const SUBDIVISION: PathElement<'static> = PathElement::IndexFromEnd(0);

const CITY: &[Field] = &[
    (
        "geoip_city_name",
        &[path_key("city"), path_key("names"), path_key("en")],
    ),
    ("geoip_postal_code", &[path_key("postal"), path_key("code")]),
    (
        "geoip_timezone",
        &[path_key("location"), path_key("time_zone")],
    ),
    (
        "geoip_subdivision_name",
        &[
            path_key("subdivisions"),
            SUBDIVISION,
            path_key("names"),
            path_key("en"),
        ],
    ),
    (
        "geoip_subdivision_code",
        &[path_key("subdivisions"), SUBDIVISION, path_key("iso_code")],
    ),
];

const COORDINATES: [Field; 2] = [
    (
        "geoip_location_latitude",
        &[path_key("location"), path_key("latitude")],
    ),
    (
        "geoip_location_longitude",
        &[path_key("location"), path_key("longitude")],
    ),
];

const NUMBER: Field = (
    "geoip_autonomous_system_number",
    &[path_key("autonomous_system_number")],
);

const ORGANIZATION: &[Field] = &[(
    "geoip_autonomous_system_organization",
    &[path_key("autonomous_system_organization")],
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
        let entry = self.database.lookup(address)?;
        match self.kind {
            None => {}
            Some(DatabaseType::Country) => lookup_strings(&entry, COUNTRY, values)?,
            Some(DatabaseType::City) => {
                lookup_strings(&entry, COUNTRY, values)?;
                lookup_strings(&entry, CITY, values)?;
                let [latitude, longitude] = COORDINATES.map(|(_, path)| read_number(&entry, path));
                let coordinates = [latitude?, longitude?];
                if coordinates.iter().any(|degrees| *degrees != 0.0) {
                    for ((name, _), degrees) in COORDINATES.iter().zip(coordinates) {
                        values.set(name, ExtractedValue::Number(degrees));
                    }
                }
            }
            Some(DatabaseType::Asn) => {
                lookup_strings(&entry, ORGANIZATION, values)?;
                let (name, path) = NUMBER;
                let system = entry
                    .decode_path::<u32>(path)?
                    .filter(|system| *system != 0);
                if let Some(system) = system {
                    values.set(name, ExtractedValue::Number(f64::from(system)));
                }
            }
        }

        if !self.custom.is_empty()
            && let Some(record) = entry.decode::<Json>()?
        {
            for (name, path) in &self.custom {
                match path.search(&record) {
                    None | Some(Json::Null) => {}
                    Some(value) => values.set(name, to_extracted_value(&value)),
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

fn read_number(record: &Record<'_>, path: &[PathElement<'_>]) -> Result<f64, MaxMindDbError> {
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
    fn encode_value(value: &Json, out: &mut Vec<u8>) {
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
                items.iter().for_each(|item| encode_value(item, out));
            }
            Json::Object(members) => {
                begin(7, members.len());
                for (name, member) in members {
                    encode_value(&name.as_str().into(), out);
                    encode_value(member, out);
                }
            }
            other => panic!("cannot encode {other}"),
        }
    }

    /// Builds a database that contains only 1.2.3.0/24.
    fn build_database(record: &Json) -> Vec<u8> {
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
        encode_value(record, &mut bytes);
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
            encode_value(&name.into(), &mut bytes);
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
            encode_value(&name.into(), &mut bytes);
            encode_value(&value, &mut bytes);
        }
        bytes
    }

    /// Returns the values that the stage extracts for an address.
    fn lookup_values(record: &Json, arguments: &str, address: &str) -> String {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), build_database(record)).unwrap();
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
            assert_eq!(lookup_values(&record, arguments, "1.2.3.4"), expected);
            for other in ["1.2.4.4", "::1", "nonsense"] {
                assert_eq!(lookup_values(&record, arguments, other), "", "{other}");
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
