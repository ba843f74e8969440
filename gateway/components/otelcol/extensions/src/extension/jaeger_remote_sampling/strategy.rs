//! Jaeger's sampling strategy messages, and the document that defines them.

use std::collections::{HashMap, HashSet};

use engine::graph::{ComponentError, ErrorContext};
use serde_json::{Value as Json, json};

/// The default sampling probability.
const DEFAULT_PROBABILITY: f64 = 0.001;

/// Jaeger's `SamplingStrategyResponse` message.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct SamplingStrategy {
    #[prost(enumeration = "StrategyKind", tag = "1")]
    kind: i32,
    #[prost(message, optional, tag = "2")]
    share: Option<ProbabilisticStrategy>,
    #[prost(message, optional, tag = "3")]
    rate: Option<RateLimitingStrategy>,
    #[prost(message, optional, tag = "4")]
    operations: Option<PerOperationStrategies>,
}

/// The strategy type for operations without their own rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, prost::Enumeration)]
#[repr(i32)]
pub(super) enum StrategyKind {
    Probabilistic = 0,
    RateLimiting = 1,
}

/// Probabilistic sampling.
#[derive(Clone, Copy, PartialEq, prost::Message)]
struct ProbabilisticStrategy {
    #[prost(double, tag = "1")]
    share: f64,
}

/// Rate-limited sampling.
#[derive(Clone, Copy, PartialEq, prost::Message)]
struct RateLimitingStrategy {
    #[prost(int32, tag = "1")]
    per_second: i32,
}

/// Strategies by root span name.
#[derive(Clone, PartialEq, prost::Message)]
struct PerOperationStrategies {
    #[prost(double, tag = "1")]
    others: f64,
    #[prost(double, tag = "2")]
    at_least_per_second: f64,
    #[prost(message, repeated, tag = "3")]
    rules: Vec<OperationStrategy>,
    #[prost(double, tag = "4")]
    at_most_per_second: f64,
}

/// The strategy of one operation.
#[derive(Clone, PartialEq, prost::Message)]
struct OperationStrategy {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(message, optional, tag = "2")]
    share: Option<ProbabilisticStrategy>,
}

impl SamplingStrategy {
    fn share(share: f64) -> Self {
        Self {
            kind: StrategyKind::Probabilistic.into(),
            share: Some(ProbabilisticStrategy { share }),
            ..Self::default()
        }
    }

    /// Encodes as JSON with all fields present and the type as a name, which the JavaScript and
    /// Python clients require.
    pub(super) fn to_json(&self) -> Json {
        let share = |share: &Option<ProbabilisticStrategy>| {
            share.map(|ProbabilisticStrategy { share }| json!({ "samplingRate": share }))
        };
        let kind = match self.kind() {
            StrategyKind::Probabilistic => "PROBABILISTIC",
            StrategyKind::RateLimiting => "RATE_LIMITING",
        };
        let rate = |rate: RateLimitingStrategy| json!({ "maxTracesPerSecond": rate.per_second });
        let operations = self.operations.as_ref().map(|operations| {
            let rules = operations.rules.iter().map(|rule| {
                json!({ "operation": rule.name, "probabilisticSampling": share(&rule.share) })
            });
            json!({
                "defaultSamplingProbability": operations.others,
                "defaultLowerBoundTracesPerSecond": operations.at_least_per_second,
                "defaultUpperBoundTracesPerSecond": operations.at_most_per_second,
                "perOperationStrategies": rules.collect::<Vec<_>>(),
            })
        });

        let parts = [
            ("strategyType", Some(kind.into())),
            ("probabilisticSampling", share(&self.share)),
            ("rateLimitingSampling", self.rate.map(rate)),
            ("operationSampling", operations),
        ];
        let parts = parts.into_iter();
        parts
            .filter_map(|(name, part)| Some((name.to_owned(), part?)))
            .collect::<serde_json::Map<_, _>>()
            .into()
    }
}

/// The strategies of all services.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct StrategyDocument {
    others: SamplingStrategy,
    services: HashMap<String, SamplingStrategy>,
}

impl StrategyDocument {
    /// Parses a document in the format of Jaeger's `--sampling.strategies-file`.
    ///
    /// # Errors
    /// Fails on invalid JSON or an unexpected structure.
    pub(super) fn read(text: &[u8]) -> Result<Self, ComponentError> {
        let invalid = "is not a valid strategies document";
        let document: Json = serde_json::from_slice(text).context(invalid)?;
        Self::from_json(&document).context(invalid)
    }

    fn from_json(document: &Json) -> Result<Self, ComponentError> {
        let others = match object_member(document, "default_strategy")? {
            Some(strategy) => parse_service(strategy)?,
            None => SamplingStrategy::share(DEFAULT_PROBABILITY),
        };
        let mut services = HashMap::new();
        for strategy in list_member(document, "service_strategies")? {
            let mut found = parse_service(strategy)?;
            inherit_operations(&mut found, &others);
            services.insert(text_member(strategy, "service")?.to_owned(), found);
        }
        Ok(Self { others, services })
    }

    /// Returns the strategy for `service`.
    pub(super) fn strategy(&self, service: &str) -> SamplingStrategy {
        self.services.get(service).unwrap_or(&self.others).clone()
    }
}

/// Adds the default per-operation rules that a service does not override. A purely rate-limited
/// service inherits none.
fn inherit_operations(service: &mut SamplingStrategy, others: &SamplingStrategy) {
    let Some(usual) = &others.operations else {
        return;
    };
    match (&mut service.operations, service.share) {
        (Some(own), _) => {
            let named: HashSet<String> = own.rules.iter().map(|rule| rule.name.clone()).collect();
            let missing = usual
                .rules
                .iter()
                .filter(|rule| !named.contains(&rule.name));
            own.rules.extend(missing.cloned());
        }
        (None, Some(ProbabilisticStrategy { share })) => {
            service.operations = Some(PerOperationStrategies {
                others: share,
                ..usual.clone()
            });
        }
        (None, None) => {}
    }
}

fn parse_service(strategy: &Json) -> Result<SamplingStrategy, ComponentError> {
    let mut found = parse_rule(strategy)?;
    let rules = list_member(strategy, "operation_strategies")?;
    if rules.is_empty() {
        return Ok(found);
    }
    let mut operations = PerOperationStrategies {
        others: found.share.map_or(DEFAULT_PROBABILITY, |share| share.share),
        ..PerOperationStrategies::default()
    };
    for strategy in rules {
        let name = text_member(strategy, "operation")?;
        let share = parse_rule(strategy)?.share;
        if share.is_none() {
            tracing::warn!(
                operation = name,
                "Jaeger's protocol does not support the ratelimiting strategy per operation; \
                 using the default"
            );
            continue;
        }
        let name = name.to_owned();
        operations.rules.push(OperationStrategy { name, share });
    }
    found.operations = Some(operations);
    Ok(found)
}

fn parse_rule(strategy: &Json) -> Result<SamplingStrategy, ComponentError> {
    let parameter = match &strategy["param"] {
        Json::Null => 0.0,
        parameter => parameter
            .as_f64()
            .ok_or_else(|| format!("param must be a number, not {parameter}"))?,
    };
    Ok(match text_member(strategy, "type")? {
        "probabilistic" => SamplingStrategy::share(parameter),
        "ratelimiting" => SamplingStrategy {
            kind: StrategyKind::RateLimiting.into(),
            rate: Some(RateLimitingStrategy {
                per_second: parameter as i32,
            }),
            ..SamplingStrategy::default()
        },
        other => {
            tracing::warn!(
                kind = other,
                "unknown strategy type, expected probabilistic or ratelimiting; sampling with \
                 probability 0.001"
            );
            SamplingStrategy::share(DEFAULT_PROBABILITY)
        }
    })
}

/// Returns an optional member that must be an object.
fn object_member<'a>(object: &'a Json, name: &str) -> Result<Option<&'a Json>, ComponentError> {
    match &object[name] {
        Json::Null if object.is_object() || object.is_null() => Ok(None),
        part if part.is_object() => Ok(Some(part)),
        _ => Err(format!("{name} must be an object").into()),
    }
}

fn list_member<'a>(object: &'a Json, name: &str) -> Result<&'a [Json], ComponentError> {
    match &object[name] {
        Json::Null => Ok(&[]),
        Json::Array(parts) if parts.iter().all(Json::is_object) => Ok(parts),
        _ => Err(format!("{name} must be a list of objects").into()),
    }
}

fn text_member<'a>(object: &'a Json, name: &str) -> Result<&'a str, ComponentError> {
    match &object[name] {
        Json::Null => Ok(""),
        Json::String(text) => Ok(text),
        _ => Err(format!("{name} must be a string").into()),
    }
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use super::*;

    const DOCUMENT: &str = r#"{
        "default_strategy": {
            "type": "probabilistic",
            "param": 0.5,
            "operation_strategies": [
                {"operation": "/health", "type": "probabilistic", "param": 0},
                {"operation": "/pay", "type": "probabilistic", "param": 1}
            ]
        },
        "service_strategies": [
            {"service": "shop", "type": "probabilistic", "param": 0.8},
            {"service": "till", "type": "ratelimiting", "param": 5},
            {"service": "cart", "type": "probabilistic", "param": 0.1, "operation_strategies": [
                {"operation": "/pay", "type": "probabilistic", "param": 0.2},
                {"operation": "/add", "type": "ratelimiting", "param": 9}
            ]},
            {"service": "odd", "type": "adaptive"}
        ]
    }"#;

    fn operations_json(others: f64, rules: &[(&str, f64)]) -> Json {
        let rules = rules.iter().map(|(name, share)| {
            json!({"operation": name, "probabilisticSampling": {"samplingRate": share}})
        });
        json!({
            "defaultSamplingProbability": others,
            "defaultLowerBoundTracesPerSecond": 0.0,
            "defaultUpperBoundTracesPerSecond": 0.0,
            "perOperationStrategies": rules.collect::<Vec<_>>(),
        })
    }

    fn probabilistic_json(share: f64, operations: Json) -> Json {
        json!({
            "strategyType": "PROBABILISTIC",
            "probabilisticSampling": {"samplingRate": share},
            "operationSampling": operations,
        })
    }

    #[test]
    fn services_inherit_operation_strategies() {
        let document = StrategyDocument::read(DOCUMENT.as_bytes()).unwrap();
        let rate = json!({
            "strategyType": "RATE_LIMITING",
            "rateLimitingSampling": {"maxTracesPerSecond": 5},
        });
        let usual = [("/health", 0.0), ("/pay", 1.0)];

        for (service, expected) in [
            (
                "other",
                probabilistic_json(0.5, operations_json(0.5, &usual)),
            ),
            (
                "shop",
                probabilistic_json(0.8, operations_json(0.8, &usual)),
            ),
            ("till", rate),
            (
                "cart",
                probabilistic_json(
                    0.1,
                    operations_json(0.1, &[("/pay", 0.2), ("/health", 0.0)]),
                ),
            ),
            (
                "odd",
                probabilistic_json(
                    DEFAULT_PROBABILITY,
                    operations_json(DEFAULT_PROBABILITY, &usual),
                ),
            ),
        ] {
            let strategy = document.strategy(service);
            assert_eq!(strategy.to_json(), expected, "{service}");
            let sent = strategy.encode_to_vec();
            assert_eq!(
                SamplingStrategy::decode(&*sent).unwrap(),
                strategy,
                "{service}"
            );
        }
    }

    #[test]
    fn defaults_to_one_in_a_thousand() {
        for text in ["null", "{}", r#"{"service_strategies": null}"#] {
            let strategy = StrategyDocument::read(text.as_bytes())
                .unwrap()
                .strategy("a");
            assert_eq!(strategy, SamplingStrategy::share(0.001), "{text}");
        }
    }

    #[test]
    fn rejects_invalid_documents() {
        for (text, why) in [
            ("", "EOF"),
            ("[]", "must be an object"),
            (
                r#"{"default_strategy": 1}"#,
                "default_strategy must be an object",
            ),
            (r#"{"service_strategies": [1]}"#, "a list of objects"),
            (
                r#"{"default_strategy": {"type": "probabilistic", "param": "1"}}"#,
                "must be a number",
            ),
        ] {
            let error = StrategyDocument::read(text.as_bytes())
                .unwrap_err()
                .to_string();
            assert!(error.contains(why), "{text}: {error}");
        }
    }
}
