//! The messages of the backends' own protocols, declared independently of the gateway's.

pub(crate) mod loki;
pub(crate) mod pyroscope;
pub(crate) mod remote_write;

use prost::Message;

/// A label of a series, in remote write and in Pyroscope's push API.
#[derive(Clone, PartialEq, Eq, Hash, Message)]
pub(crate) struct Label {
    #[prost(string, tag = "1")]
    pub(crate) name: String,
    #[prost(string, tag = "2")]
    pub(crate) value: String,
}

impl Label {
    pub(crate) fn new(name: &str, value: &str) -> Self {
        Self {
            name: name.to_owned(),
            value: value.to_owned(),
        }
    }
}
