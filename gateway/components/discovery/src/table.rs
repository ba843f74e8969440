//! The components that this crate registers.

use engine::graph::{Definition, component};

use crate::{
    aws, azure, consul, consulagent, digitalocean, dns, docker, dockerswarm, ec2, eureka, file,
    gce, hetzner, http, ionos, kubelet, kubernetes, kuma, lightsail, linode, local, marathon,
    nerve, nomad, oci, openstack, outscale, ovhcloud, process, puppetdb, relabel, scaleway,
    serverset, stackit, triton, uyuni, vultr,
};

/// One definition per component.
pub static TABLE: &[Definition] = &[
    component::<aws::Component>("discovery.aws"),
    component::<azure::Component>("discovery.azure"),
    component::<consul::Component>("discovery.consul"),
    component::<consulagent::Component>("discovery.consulagent"),
    component::<digitalocean::Component>("discovery.digitalocean"),
    component::<dns::Component>("discovery.dns"),
    component::<docker::Component>("discovery.docker"),
    component::<dockerswarm::Component>("discovery.dockerswarm"),
    component::<ec2::Component>("discovery.ec2"),
    component::<eureka::Component>("discovery.eureka"),
    component::<file::Component>("discovery.file"),
    component::<gce::Component>("discovery.gce"),
    component::<hetzner::Component>("discovery.hetzner"),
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
    component::<oci::Component>("discovery.oci"),
    component::<openstack::Component>("discovery.openstack"),
    component::<outscale::Component>("discovery.outscale"),
    component::<ovhcloud::Component>("discovery.ovhcloud"),
    component::<process::Component>("discovery.process"),
    component::<puppetdb::Component>("discovery.puppetdb"),
    component::<relabel::Component>("discovery.relabel").runs_in_tests(),
    component::<scaleway::Component>("discovery.scaleway"),
    component::<serverset::Component>("discovery.serverset"),
    component::<stackit::Component>("discovery.stackit"),
    component::<triton::Component>("discovery.triton"),
    component::<uyuni::Component>("discovery.uyuni"),
    component::<vultr::Component>("discovery.vultr"),
    component::<local::file::Component>("local.file").serves_in_tests(),
    component::<local::file_match::Component>("local.file_match"),
];
