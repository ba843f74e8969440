//! Warns if the author of a cluster resource can use an exporter's credentials through the admin
//! server, which the resource's scrapes reach even on loopback.

use std::{convert::Infallible, time::Duration};

use engine::graph::{ComponentContext, StateKind};

/// A reload or a changed module file can add any part of the condition without a restart.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

const WARNING: &str = "the admin server has no login, so a Probe, a monitor, a pod or an allocator job \
    can make this exporter use its credentials for any target; set CORTEN_ADMIN_PASSWORD, or a user \
    in http { auth { basic { ... } } }";

/// Lists the warning while it applies, and logs it each time that it starts to apply.
pub(super) async fn warn_while_exposed(
    ctx: &ComponentContext,
    has_credentials: impl Fn() -> bool,
) -> Infallible {
    let services = ctx.services();
    let states = ctx.states().publisher();
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let is_exposed = services.metrics_endpoints().has_untrusted_jobs()
            && !services.admin_auth().has_user()
            && has_credentials();
        if !is_exposed {
            states.remove("credentials");
        } else if states.set("credentials", StateKind::NoMatch, WARNING) {
            tracing::warn!(component = %ctx.id(), "{WARNING}");
        }
    }
}
