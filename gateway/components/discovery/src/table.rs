//! The components that this crate registers.

use engine::graph::{Definition, component};

use crate::{
    azure, consul, dns, docker, dockerswarm, ec2, eureka, file, gce, http, ionos, kubelet,
    kubernetes, kuma, lightsail, linode, local, marathon, nerve, nomad, ovhcloud, process,
    puppetdb, relabel, scaleway, serverset, triton, uyuni,
};

/// One definition per component.
pub static TABLE: &[Definition] = &[
    component::<azure::Component>("discovery.azure"),
    component::<consul::Component>("discovery.consul"),
    component::<dns::Component>("discovery.dns"),
    component::<docker::Component>("discovery.docker"),
    component::<dockerswarm::Component>("discovery.dockerswarm"),
    component::<ec2::Component>("discovery.ec2"),
    component::<eureka::Component>("discovery.eureka"),
    component::<file::Component>("discovery.file"),
    component::<gce::Component>("discovery.gce"),
    component::<http::Component>("discovery.http"),
    component::<ionos::Component>("discovery.ionos"),
    component::<kubelet::Component>("discovery.kubelet"),
    component::<kubernetes::Component>("discovery.kubernetes"),
    component::<kuma::Component>("discovery.kuma"),
    component::<lightsail::Component>("discovery.lightsail"),
    component::<linode::Component>("discovery.linode"),
    component::<marathon::Component>("discovery.marathon"),
    component::<nerve::Component>("discovery.nerve"),
    component::<nomad::Component>("discovery.nomad"),
    component::<ovhcloud::Component>("discovery.ovhcloud"),
    component::<process::Component>("discovery.process"),
    component::<puppetdb::Component>("discovery.puppetdb"),
    component::<relabel::Component>("discovery.relabel").runs_in_tests(),
    component::<scaleway::Component>("discovery.scaleway"),
    component::<serverset::Component>("discovery.serverset"),
    component::<triton::Component>("discovery.triton"),
    component::<uyuni::Component>("discovery.uyuni"),
    component::<local::file::Component>("local.file").serves_in_tests(),
    component::<local::file_match::Component>("local.file_match"),
];
