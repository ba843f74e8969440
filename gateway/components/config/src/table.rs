//! Registry of the components and configuration blocks in this crate.

use engine::graph::{self, Definition, Stability, block, component};

use crate::{
    faro, http, import, livedebugging, logging, mimir, remote, remotecfg, tenancy, tracing,
};

/// The definition of each component and configuration block.
pub static TABLE: &[Definition] = &[
    #[cfg(feature = "mysql")]
    component::<crate::database_observability::mysql::Component>("database_observability.mysql"),
    #[cfg(feature = "postgres")]
    component::<crate::database_observability::postgres::Component>(
        "database_observability.postgres",
    ),
    component::<faro::receiver::Component>("faro.receiver"),
    block::<http::Component>("http"),
    import::<import::file::Component>("import.file").serves_in_tests(),
    import::<import::git::Component>("import.git"),
    import::<import::http::Component>("import.http"),
    import::<import::string::Component>("import.string").serves_in_tests(),
    #[cfg(feature = "kafka")]
    block::<crate::kafka_log::Component>("kafka_log"),
    block::<livedebugging::Component>("livedebugging"),
    block::<logging::Component>("logging"),
    Definition::component::<mimir::alerts::kubernetes::Component>(
        "mimir.alerts.kubernetes",
        Stability::Experimental,
    ),
    component::<mimir::rules::kubernetes::Component>("mimir.rules.kubernetes"),
    component::<crate::otelcol::auth::oidc::Component>("otelcol.auth.oidc"),
    fetching::<remote::http::Component>("remote.http"),
    fetching::<remote::kubernetes::configmap::Component>("remote.kubernetes.configmap"),
    fetching::<remote::kubernetes::secret::Component>("remote.kubernetes.secret"),
    fetching::<remote::s3::Component>("remote.s3"),
    fetching::<remote::vault::Component>("remote.vault"),
    block::<remotecfg::Component>("remotecfg"),
    block::<tenancy::Component>("tenancy"),
    block::<tracing::Component>("tracing"),
];

const fn fetching<C: graph::FetchExports>(name: &'static str) -> Definition {
    Definition::fetching::<C>(name, Stability::GenerallyAvailable)
}

const fn import<C: graph::ModuleSource>(name: &'static str) -> Definition {
    Definition::import::<C>(name, Stability::GenerallyAvailable)
}
