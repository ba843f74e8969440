//! Credentials and API clients for AWS, Azure and Google Cloud.

pub mod api_request;
pub mod azure;
pub mod cloud_api;
pub mod credential_cache;
pub mod ec2_metadata;
pub mod google;
pub mod sigv4;
