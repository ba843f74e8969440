//! The components that this crate registers.

use engine::graph::{Definition, block, component};

use crate::{discovery, http, local};

/// One definition per component.
pub static TABLE: &[Definition] = &[
    component::<discovery::consul::Component>("discovery.consul"),
    component::<discovery::dns::Component>("discovery.dns"),
    component::<discovery::docker::Component>("discovery.docker"),
    component::<discovery::dockerswarm::Component>("discovery.dockerswarm"),
    component::<discovery::ec2::Component>("discovery.ec2"),
    component::<discovery::eureka::Component>("discovery.eureka"),
    component::<discovery::file::Component>("discovery.file"),
    component::<discovery::http::Component>("discovery.http"),
    component::<discovery::kubelet::Component>("discovery.kubelet"),
    component::<discovery::kubernetes::Component>("discovery.kubernetes"),
    component::<discovery::lightsail::Component>("discovery.lightsail"),
    component::<discovery::marathon::Component>("discovery.marathon"),
    component::<discovery::nomad::Component>("discovery.nomad"),
    component::<discovery::process::Component>("discovery.process"),
    component::<discovery::puppetdb::Component>("discovery.puppetdb"),
    component::<discovery::relabel::Component>("discovery.relabel").runs_in_tests(),
    block::<http::Component>("http"),
    component::<local::file::Component>("local.file").serves_in_tests(),
    component::<local::file_match::Component>("local.file_match"),
];
