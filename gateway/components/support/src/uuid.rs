//! UUID generation.

/// Returns a random (version 4) UUID.
pub fn uuid() -> String {
    uuid::Uuid::new_v4().to_string()
}
