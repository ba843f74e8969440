//! What a table looks like, as JSON in Base64.

use base64::{Engine, prelude::BASE64_STANDARD};
use serde::Serialize;

/// A table.
#[derive(Debug, Default, Serialize)]
pub(super) struct Table {
    pub(super) columns: Vec<Column>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) indexes: Vec<Index>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) foreign_keys: Vec<ForeignKey>,
}

#[derive(Debug, Default, Serialize)]
pub(super) struct Column {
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
pub(super) struct Index {
    pub(super) name: String,
    #[serde(rename = "type")]
    pub(super) kind: String,
    /// None where it is of expressions alone.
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

/// Something as JSON in Base64, which no reader of lines takes apart.
pub(super) fn encoded(value: &impl Serialize) -> String {
    let json = serde_json::to_vec(value).unwrap_or_default();
    BASE64_STANDARD.encode(json)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_not_there_is_not_written() {
        let table = Table {
            columns: vec![Column {
                name: "id".to_owned(),
                kind: "integer".to_owned(),
                primary_key: true,
                ..Column::default()
            }],
            indexes: vec![Index {
                expressions: vec!["lower(name)".to_owned()],
                ..Index::default()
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
