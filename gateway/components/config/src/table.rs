//! The registry of this crate's components.

use engine::graph::{self, Definition, Stability, block, component};

use crate::{fleet, http, import, livedebugging, logging, remote, remotecfg, tenancy, tracing};

/// One definition per component.
pub static TABLE: &[Definition] = &[
    component::<fleet::server::Component>("fleet.server").deferrable(),
    block::<http::Component>("http"),
    define_import::<import::file::Component>("import.file").serves_in_tests(),
    define_import::<import::git::Component>("import.git"),
    define_import::<import::http::Component>("import.http"),
    define_import::<import::string::Component>("import.string").serves_in_tests(),
    #[cfg(feature = "kafka")]
    block::<crate::kafka_log::Component>("kafka_log"),
    block::<livedebugging::Component>("livedebugging"),
    block::<logging::Component>("logging"),
    define_fetching::<remote::http::Component>("remote.http"),
    define_fetching::<remote::kubernetes::configmap::Component>("remote.kubernetes.configmap"),
    define_fetching::<remote::kubernetes::secret::Component>("remote.kubernetes.secret"),
    define_fetching::<remote::s3::Component>("remote.s3"),
    define_fetching::<remote::vault::Component>("remote.vault"),
    block::<remotecfg::Component>("remotecfg"),
    block::<tenancy::Component>("tenancy"),
    block::<tracing::Component>("tracing"),
];

const fn define_fetching<C: graph::FetchExports>(name: &'static str) -> Definition {
    Definition::fetching::<C>(name, Stability::GenerallyAvailable)
}

const fn define_import<C: graph::ModuleSource>(name: &'static str) -> Definition {
    Definition::import::<C>(name, Stability::GenerallyAvailable)
}
