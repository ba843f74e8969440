//! Table definitions, sent as Base64-encoded JSON.

use base64::{Engine, prelude::BASE64_STANDARD};
use serde::Serialize;

/// The definition of a table.
#[derive(Debug, Default, Serialize)]
pub(super) struct TableDefinition {
    pub(super) columns: Vec<ColumnDefinition>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) indexes: Vec<IndexDefinition>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) foreign_keys: Vec<ForeignKey>,
}

#[derive(Debug, Default, Serialize)]
pub(super) struct ColumnDefinition {
    pub(super) name: String,
    #[serde(rename = "type")]
    pub(super) kind: String,
    #[serde(skip_serializing_if = "is_not")]
    pub(super) not_null: bool,
    #[serde(skip_serializing_if = "is_not")]
    pub(super) auto_increment: bool,
    #[serde(skip_serializing_if = "is_not")]
    pub(super) primary_key: bool,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(super) default_value: String,
}

#[derive(Debug, Default, Serialize)]
pub(super) struct IndexDefinition {
    pub(super) name: String,
    #[serde(rename = "type")]
    pub(super) kind: String,
    /// `None` if the index has only expressions.
    pub(super) columns: Option<Vec<String>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) expressions: Vec<String>,
    pub(super) unique: bool,
    pub(super) nullable: bool,
}

#[derive(Debug, Default, Serialize)]
pub(super) struct ForeignKey {
    pub(super) name: String,
    pub(super) column_name: String,
    pub(super) referenced_table_name: String,
    pub(super) referenced_column_name: String,
}

fn is_not(value: &bool) -> bool {
    !value
}

/// Encodes a value as JSON in Base64, which is opaque to logfmt parsers.
pub(super) fn encode_json_base64(value: &impl Serialize) -> String {
    let json = serde_json::to_vec(value).unwrap_or_default();
    BASE64_STANDARD.encode(json)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn empty_fields_are_omitted() {
        let table = TableDefinition {
            columns: vec![ColumnDefinition {
                name: "id".to_owned(),
                kind: "integer".to_owned(),
                primary_key: true,
                ..ColumnDefinition::default()
            }],
            indexes: vec![IndexDefinition {
                expressions: vec!["lower(name)".to_owned()],
                ..IndexDefinition::default()
            }],
            foreign_keys: Vec::new(),
        };
        assert_eq!(
            serde_json::to_string(&table).unwrap(),
            "{\"columns\":[{\"name\":\"id\",\"type\":\"integer\",\"primary_key\":true}],\
             \"indexes\":[{\"name\":\"\",\"type\":\"\",\"columns\":null,\
             \"expressions\":[\"lower(name)\"],\"unique\":false,\"nullable\":false}]}"
        );
    }
}
