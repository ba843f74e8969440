//! The server side of `otelcol.auth.basic`: the users, their passwords and the tenants that they
//! may write as.

use std::{
    collections::{HashMap, HashSet},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use base64::{Engine, prelude::BASE64_STANDARD};
use engine::{
    batch::{Refusal, Tenant},
    tenancy::NamePatterns,
};
use futures::future::BoxFuture;
use http::{HeaderMap, header::AUTHORIZATION};
use otelcol_shared::handler::{Identity, ServerAuth, UserBinding, attribute_key};
use parking_lot::{RwLock, RwLockReadGuard};

use super::htpasswd::{StoredPassword, is_unsupported};

/// Users and their passwords. Later entries take precedence.
#[derive(Default)]
pub(super) struct UserList<'a> {
    /// The password is `None` if it cannot be verified.
    pub(super) entries: Vec<(&'a str, Option<&'a str>)>,
    /// Why lines admit no client. They are not quoted, because they may be passwords.
    pub(super) problems: Vec<String>,
}

/// How logins relate to tenants.
#[derive(Debug)]
pub(super) struct TenantRules {
    pub(super) binding: UserBinding,
    /// The users that may write as any tenant. If `None`, every user may write as a tenant that is
    /// not a user.
    pub(super) delegates: Option<Vec<String>>,
}

/// The users that receivers accept.
#[derive(Debug)]
pub(super) struct UserRegistry {
    component: Arc<str>,
    rules: TenantRules,
    table: RwLock<UserTable>,
    has_warned: AtomicBool,
}

#[derive(Debug, Default)]
struct UserTable {
    passwords: HashMap<String, Arc<StoredPassword>>,
    /// The users' own tenants.
    tenants: HashSet<Tenant>,
}

impl<'a> UserList<'a> {
    /// Adds htpasswd lines. An invalid line affects no other, so it cannot block a revocation.
    pub(super) fn add_lines(&mut self, origin: &str, text: &'a str) {
        let lines = text.trim_start_matches('\u{feff}').lines().map(str::trim);
        for (line, number) in lines.zip(1_u32..) {
            if line.is_empty() || line.starts_with('#') {
                continue;
            }

            match line.split_once(':') {
                None => self.problems.push(format!(
                    "htpasswd {origin}: line {number} is not name:password"
                )),
                Some((name, "")) => {
                    self.problems.push(format!(
                        "htpasswd {origin}: user {name:?} on line {number} cannot log in, because its password is empty"
                    ));
                    self.entries.push((name, None));
                }
                Some((name, written)) if is_unsupported(written) => {
                    self.problems.push(format!(
                        "htpasswd {origin}: user {name:?} on line {number} cannot log in, because it is \
                         locked or has an unsupported hash; use bcrypt (htpasswd -B)"
                    ));
                    self.entries.push((name, None));
                }
                Some((name, written)) => self.entries.push((name, Some(written))),
            }
        }
    }
}

impl UserRegistry {
    pub(super) fn new(component: Arc<str>, rules: TenantRules) -> Self {
        Self {
            component,
            rules,
            table: RwLock::default(),
            has_warned: AtomicBool::new(false),
        }
    }

    /// Replaces all users. The last entry for a name wins, and unchanged entries keep their cached
    /// checks.
    pub(super) fn replace(&self, entries: &[(&str, Option<&str>)]) {
        let mut new = UserTable::default();
        for &(name, written) in entries {
            new.tenants.insert(Tenant::sanitize(name));
            let Some(written) = written else {
                new.passwords.remove(name);
                continue;
            };

            let unchanged = self.password(name).filter(|old| old.is_written_as(written));
            let password = unchanged.unwrap_or_else(|| StoredPassword::new(written));
            new.passwords.insert(name.to_owned(), password);
        }
        *self.table.write() = new;
    }

    pub(super) fn is_empty(&self) -> bool {
        self.table().tenants.is_empty()
    }

    async fn login(&self, headers: &HeaderMap) -> Option<Identity> {
        let encoded = super::header_credentials(headers, &AUTHORIZATION, "Basic")?;
        let pair = String::from_utf8(BASE64_STANDARD.decode(encoded.trim()).ok()?).ok()?;
        let (name, sent) = pair.split_once(':')?;
        let is_right = self.password(name)?.verify(sent).await;
        is_right.then(|| vec![(attribute_key("username"), name.to_owned())])
    }

    fn password(&self, name: &str) -> Option<Arc<StoredPassword>> {
        self.table().passwords.get(name).cloned()
    }

    fn table(&self) -> RwLockReadGuard<'_, UserTable> {
        self.table.read()
    }
}

impl ServerAuth for UserRegistry {
    fn authenticate<'a>(
        &'a self,
        headers: &'a HeaderMap,
    ) -> BoxFuture<'a, Result<Identity, Refusal>> {
        Box::pin(async {
            self.login(headers)
                .await
                .ok_or_else(super::invalid_credentials)
        })
    }

    fn challenge(&self) -> &str {
        "Basic realm=\"corten\", charset=\"UTF-8\""
    }

    fn user_binding(&self) -> UserBinding {
        self.rules.binding
    }

    fn is_delegate(&self, user: &str) -> bool {
        let delegates = self.rules.delegates.as_ref();
        delegates.is_some_and(|delegates| NamePatterns::any_match(delegates, user))
    }

    fn may_delegate(&self, user: &str, tenant: &Tenant) -> bool {
        if self.rules.delegates.is_some() {
            return self.is_delegate(user);
        }
        // Many tenants behind one shared login is a common setup, and refusing it would drop all of
        // their data.
        let is_allowed = !self.table().tenants.contains(tenant);
        if is_allowed && !self.has_warned.swap(true, Ordering::Relaxed) {
            tracing::warn!(
                component = &*self.component,
                user,
                %tenant,
                "a user is writing as another tenant; list the users that may do so in delegates, \
                 or set delegates = [] to forbid it"
            );
        }
        is_allowed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn byte_order_mark_is_not_part_of_the_first_user() {
        assert_eq!(
            parse_users("\u{feff}a:b\r\n\r\n").entries,
            [("a", Some("b"))]
        );
    }

    fn parse_users(text: &str) -> UserList<'_> {
        let mut list = UserList::default();
        list.add_lines("inline", text);
        list
    }

    #[tokio::test]
    async fn unsupported_hash_is_not_a_plain_password() {
        for (written, is_plain) in [
            ("$argon2id$v=19$m=65536,t=3,p=4$c2FsdA$aGFzaA", false),
            ("{MD5}Xr4ilOzQ4PCOq3aQ0qbuaQ==", false),
            ("!$1$abcdefgh$cHJi5PXp/ki/ktXzqlk6I1", false),
            ("*", false),
            ("$ecret$1", true),
        ] {
            let line = format!("bob:{written}");
            let value = format!("Basic {}", BASE64_STANDARD.encode(&line));
            let headers = HeaderMap::from_iter([(AUTHORIZATION, value.parse().unwrap())]);

            assert_eq!(
                user_registry(&line, None)
                    .authenticate(&headers)
                    .await
                    .is_ok(),
                is_plain,
                "{written}"
            );
            assert_eq!(
                parse_users(&line).problems.is_empty(),
                is_plain,
                "{written}"
            );
        }
    }

    fn user_registry(lines: &str, delegates: Option<&[&str]>) -> UserRegistry {
        let rules = TenantRules {
            binding: UserBinding::Tenant,
            delegates: delegates.map(|names| names.iter().map(|name| (*name).to_owned()).collect()),
        };
        let users = UserRegistry::new("test".into(), rules);
        users.replace(&parse_users(lines).entries);
        users
    }

    #[tokio::test]
    async fn only_valid_credentials_are_accepted() {
        let hashed = "sha:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=";
        let users = user_registry(&format!("bob:a:b\n# no one\n\n eve:x \n{hashed}"), None);
        let basic = |pair: &str| format!("Basic {}", BASE64_STANDARD.encode(pair));
        for (value, is_valid) in [
            (basic("bob:a:b"), true),
            (basic("eve:x"), true),
            (basic("sha:secret"), true),
            (basic(hashed), false),
            (basic("bob:a"), false),
            (basic("bob"), false),
            (basic(":"), false),
            (basic("# no one:"), false),
            (basic("mallory:x"), false),
            ("Basic !!!".to_owned(), false),
            ("Bearer x".to_owned(), false),
            (String::new(), false),
        ] {
            let headers = HeaderMap::from_iter([(AUTHORIZATION, value.parse().unwrap())]);
            assert_eq!(
                users.authenticate(&headers).await.is_ok(),
                is_valid,
                "{value}"
            );
        }
        assert!(users.authenticate(&HeaderMap::new()).await.is_err());
    }

    #[test]
    fn malformed_line_is_reported_by_number() {
        assert_eq!(
            parse_users("a:b\n\nsesame").problems,
            ["htpasswd inline: line 3 is not name:password"]
        );
    }

    #[test]
    fn delegates_decide_who_may_write_as_another_tenant() {
        let listed: Option<&[&str]> = Some(&["relay", "edge-*"]);
        for (delegates, user, tenant, expected) in [
            (None, "a", "b", false),
            (None, "a", "not-a-user", true),
            (listed, "a", "not-a-user", false),
            (listed, "edge-1", "b", true),
            (listed, "relay", "b", true),
            (listed, "relay-2", "b", false),
        ] {
            let tenant = Tenant::new(tenant).unwrap();
            let is_allowed = user_registry("a:1\nb:2", delegates).may_delegate(user, &tenant);
            assert_eq!(is_allowed, expected, "{delegates:?} {user} {tenant}");
        }
    }
}
