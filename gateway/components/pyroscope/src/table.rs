//! Registry of the `pyroscope.*` components.

use engine::graph::{Definition, Stability, component};

use crate::{enrich, java, receive_http, relabel, scrape, write};

/// The definition of each component.
pub static TABLE: &[Definition] = &[
    #[cfg(feature = "ebpf")]
    component::<crate::ebpf::Component>("pyroscope.ebpf"),
    Definition::component::<enrich::Component>("pyroscope.enrich", Stability::Experimental)
        .runs_in_tests(),
    component::<java::Component>("pyroscope.java"),
    component::<receive_http::Component>("pyroscope.receive_http"),
    component::<relabel::Component>("pyroscope.relabel").runs_in_tests(),
    component::<scrape::Component>("pyroscope.scrape"),
    component::<write::Component>("pyroscope.write"),
];
