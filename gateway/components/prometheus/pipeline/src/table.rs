//! The registry of this crate's components.

use engine::graph::{Definition, Stability, component};

use crate::{aggregate, echo, enrich, receive_http, relabel, remote_write, scrape, tenant};

/// One definition per component.
pub static TABLE: &[Definition] = &[
    component::<aggregate::Component>("prometheus.aggregate")
        .with_queue()
        .runs_in_tests(),
    component::<echo::Component>("prometheus.echo"),
    Definition::component::<enrich::Component>("prometheus.enrich", Stability::PublicPreview)
        .runs_in_tests(),
    component::<receive_http::Component>("prometheus.receive_http"),
    component::<relabel::Component>("prometheus.relabel").runs_in_tests(),
    component::<remote_write::Component>("prometheus.remote_write")
        .with_orphan(&remote_write::ORPHAN)
        .serves_in_tests(),
    component::<scrape::Component>("prometheus.scrape").deferrable(),
    component::<tenant::Component>("prometheus.tenant").runs_in_tests(),
];
