//! Code shared by the component families. This crate defines no components.

pub mod azure;
pub mod blocks;
pub mod bucket;
pub mod charset;
pub mod clock;
pub mod docker;
pub mod duration;
pub mod enrich;
pub mod entrance;
pub mod failures;
pub mod files;
pub mod go_json;
pub mod go_text;
pub mod google;
pub mod handler;
pub mod hmac;
pub mod identity;
pub mod kafka;
pub mod kubernetes;
pub mod labels;
pub mod logfmt;
pub mod meters;
pub mod outlet;
pub mod positions;
pub mod receivers;
pub mod relabeller;
pub mod ruler;
pub mod scrape;
pub mod senders;
pub mod sharding;
pub mod sigv4;
pub mod template;
pub mod tenant;
pub mod testing;
pub mod time;
pub mod tls;
pub mod uuid;
pub mod watch;

/// A validation error: the name of the invalid argument, and a message that reads on from that
/// name, as in `("poll_timeout", "must be greater than 0")`.
pub type ArgumentError = (&'static str, String);
