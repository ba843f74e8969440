//! The table of API tokens. An invalid entry affects no other, so it cannot block a revocation.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

use engine::{
    batch::Tenant,
    tenancy::{NamePatterns, Principal},
};
use sha2::{Digest, Sha256};
use syntax::{OptionalSecret, Value};

use super::mapping::{parse_tenant, parse_tenants};

/// Takes the tenant from an API token. Clients send it as a bearer token, or as the password of
/// basic authentication with any user name. An invalid entry is reported and skipped.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(super) struct TokenBlock {
    /// Lines of `HASH: TENANT` or `HASH: [TENANT, TENANT]`, usually from `local.file`. Each line is
    /// read on its own, so unlike with `encoding.from_yaml`, a syntax error affects only one token.
    #[attr]
    content: Option<OptionalSecret>,
    /// The tenants whose tokens may write as any tenant. A trailing `*` matches any suffix.
    #[attr(default)]
    pub(super) delegates: Vec<String>,
    /// Maps the hexadecimal SHA-256 hash of each token to its tenant, or to a list of tenants from
    /// which the tenant header selects one.
    #[attr(default)]
    tokens: BTreeMap<String, Value>,
}

#[derive(Debug, Default)]
pub(super) struct TokenTable {
    /// By token hash, so the time of a lookup reveals nothing about a token. `None` marks a token
    /// with conflicting entries.
    principals: HashMap<Vec<u8>, Option<Arc<Principal>>>,
    /// Why entries were skipped. Keys are never quoted, because one may be the token itself.
    pub(super) problems: Vec<String>,
}

impl TokenTable {
    pub(super) fn new(block: &TokenBlock) -> Self {
        let mut table = Self::default();
        for (hash, value) in &block.tokens {
            let added =
                parse_tenants(value).and_then(|tenants| table.add_token(hash, tenants, block));
            if let Err(problem) = added {
                table
                    .problems
                    .push(format!("from.token: skipped an entry that {problem}"));
            }
        }

        let content = block.content.as_ref().map_or("", OptionalSecret::expose);
        for (line, number) in content.trim_start_matches('\u{feff}').lines().zip(1_u32..) {
            if let Err(problem) = table.add_line(line, block) {
                table.problems.push(format!(
                    "from.token: skipped line {number}, which {problem}"
                ));
            }
        }
        table
    }

    pub(super) fn get(&self, hash: &[u8]) -> Option<Arc<Principal>> {
        self.principals.get(hash)?.clone()
    }

    fn add_line(&mut self, line: &str, block: &TokenBlock) -> Result<(), String> {
        let line = line.trim();
        if line.is_empty() || line.starts_with('#') || line == "---" {
            return Ok(());
        }

        // Typed as strings, YAML scalars such as 0123 keep their text.
        let single = serde_saphyr::from_str::<BTreeMap<String, String>>(line);
        let entries: BTreeMap<String, Vec<String>> = match single {
            Ok(entries) => entries
                .into_iter()
                .map(|(hash, name)| (hash, vec![name]))
                .collect(),
            Err(_) => serde_saphyr::from_str(line).map_err(|_| "is not HASH: TENANT")?,
        };

        for (hash, names) in entries {
            let tenants = names
                .iter()
                .map(|name| parse_tenant(name))
                .collect::<Result<_, _>>()?;
            self.add_token(&hash, tenants, block)?;
        }
        Ok(())
    }

    fn add_token(
        &mut self,
        hash: &str,
        tenants: Vec<Tenant>,
        block: &TokenBlock,
    ) -> Result<(), String> {
        let name = tenants.first().ok_or("has no tenant")?.to_string();
        let hash = data_encoding::HEXLOWER_PERMISSIVE
            .decode(hash.trim().as_bytes())
            .unwrap_or_default();
        if hash.len() != Sha256::output_size() {
            return Err(format!(
                "has a key for tenant {name:?} that is not a SHA-256 hash; compute it with \
                 `printf %s TOKEN | sha256sum`"
            ));
        }
        if hash[..] == Sha256::digest("")[..] {
            return Err(format!(
                "has the hash of an empty token for tenant {name:?}"
            ));
        }

        let principal = Some(Arc::new(Principal {
            source: "from.token block".into(),
            name: name.clone(),
            default_tenant: tenants.first().filter(|_| tenants.len() == 1).cloned(),
            is_delegate: tenants
                .iter()
                .any(|tenant| NamePatterns::any_match(&block.delegates, tenant.as_str())),
            tenants,
        }));
        let stored = self
            .principals
            .entry(hash)
            .or_insert_with(|| principal.clone());
        if *stored != principal {
            *stored = None;
            return Err(format!(
                "gives tenant {name:?} the token of another tenant; that token is disabled"
            ));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_table(text: &str) -> TokenTable {
        TokenTable::new(&support::testing::decode(text).unwrap())
    }

    #[test]
    fn invalid_entry_is_reported_and_skipped() {
        let [valid, hash, empty] =
            ["valid", "secret", ""].map(|token| format!("{:x}", Sha256::digest(token)));
        for (key, name, expected) in [
            (&*hash, "83", "not a string"),
            (&*empty, "\"a\"", "empty token"),
            ("secret", "\"a\"", "not a SHA-256 hash"),
        ] {
            let table = parse_table(&format!("tokens = {{{key:?} = {name}, {valid:?} = \"b\"}}"));
            let problem = table.problems.concat();

            assert!(
                problem.contains(expected) && !problem.contains("secret"),
                "{problem}"
            );
            assert_eq!(table.principals.len(), 1);
            assert_eq!(table.get(&Sha256::digest("valid")).unwrap().name, "b");
        }
    }

    #[test]
    fn lines_are_independent() {
        let [number, list, twice] = ["1", "2", "3"].map(Sha256::digest);
        let content = format!(
            "{number:x}: 0123 # team\r\n\nsecret: \"\n{list:x}: [a, b]\n{twice:x}: a\n{twice:x}: b"
        );
        let table = parse_table(&format!("content = {content:?}"));

        assert_eq!(table.get(&number).unwrap().name, "0123");
        assert_eq!(table.get(&list).unwrap().tenants.len(), 2);
        assert_eq!(table.get(&twice), None);
        assert_eq!(table.problems.len(), 2);
        assert!(table.problems[0].contains("line 3"));
    }
}
