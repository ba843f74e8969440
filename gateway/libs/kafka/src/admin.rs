//! Creates topics and reads their configuration.
//!
//! `rdkafka`'s admin client never requests OAuth tokens, so these calls do not work with them.

use std::collections::BTreeMap;

use rdkafka::admin::{AdminClient, AdminOptions, NewTopic, ResourceSpecifier, TopicReplication};

use crate::{
    ClusterSettings, ErrorCode, KafkaError, context::CallbackContext, detached::DetachedDrop,
};

/// A short-lived client for administrative requests.
pub struct TopicAdmin {
    client: DetachedDrop<AdminClient<CallbackContext<()>>>,
    options: AdminOptions,
}

impl TopicAdmin {
    /// Starts a client.
    ///
    /// # Errors
    /// If the settings are invalid.
    pub fn start(settings: &ClusterSettings) -> Result<Self, KafkaError> {
        let config = settings.config(settings.current_tls()?.as_deref());
        let client = config.create_with_context(CallbackContext::new(settings, ()))?;
        Ok(Self {
            client: DetachedDrop::new(client),
            options: AdminOptions::new().request_timeout(Some(settings.timeout)),
        })
    }

    /// Creates a topic, unless it exists.
    ///
    /// # Errors
    /// If the cluster rejects the request or does not respond.
    pub async fn create(
        &self,
        name: &str,
        partitions: i32,
        replicas: i32,
        config: &[(&str, &str)],
    ) -> Result<(), KafkaError> {
        let mut topic = NewTopic::new(name, partitions, TopicReplication::Fixed(replicas));
        topic.config = config.to_vec();
        let mut results = self.client.create_topics([&topic], &self.options).await?;
        match results.pop() {
            Some(Err((_, code))) if code != ErrorCode::TopicAlreadyExists => {
                Err(KafkaError::new(code, code.to_string()))
            }
            _ => Ok(()),
        }
    }

    /// Returns a topic's effective configuration. It is empty if the client may not read it.
    ///
    /// # Errors
    /// If the cluster does not respond.
    pub async fn config(&self, name: &str) -> Result<BTreeMap<String, String>, KafkaError> {
        let topic = ResourceSpecifier::Topic(name);
        let results = self
            .client
            .describe_configs([&topic], &self.options)
            .await?;
        let entries = results
            .into_iter()
            .flatten()
            .flat_map(|topic| topic.entries);
        Ok(entries
            .filter_map(|entry| Some((entry.name, entry.value?)))
            .collect())
    }
}
