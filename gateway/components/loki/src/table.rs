//! The registry of `loki.*` components.

use engine::graph::{Definition, ReaderKind, Stability, component};

use crate::{echo, enrich, process, relabel, rules, secretfilter, source, write};

/// One definition per component.
pub static TABLE: &[Definition] = &[
    component::<echo::Component>("loki.echo"),
    Definition::component::<enrich::Component>("loki.enrich", Stability::Experimental)
        .runs_in_tests(),
    component::<process::Component>("loki.process")
        .with_queued_stages()
        .with_progress(process::read_progress)
        .with_preview_blocks(&["stage.budget"])
        .runs_in_tests(),
    component::<relabel::Component>("loki.relabel").runs_in_tests(),
    component::<rules::kubernetes::Component>("loki.rules.kubernetes"),
    Definition::component::<secretfilter::Component>("loki.secretfilter", Stability::PublicPreview)
        .runs_in_tests(),
    component::<source::api::Component>("loki.source.api"),
    component::<source::awsfirehose::Component>("loki.source.awsfirehose"),
    #[cfg(feature = "kafka")]
    component::<source::azure_event_hubs::Component>("loki.source.azure_event_hubs"),
    component::<source::cloudflare::Component>("loki.source.cloudflare"),
    component::<source::docker::Component>("loki.source.docker").reads_logs(ReaderKind::Streams),
    component::<source::file::Component>("loki.source.file").reads_logs(ReaderKind::Files),
    component::<source::gcplog::Component>("loki.source.gcplog"),
    component::<source::gelf::Component>("loki.source.gelf"),
    component::<source::heroku::Component>("loki.source.heroku"),
    component::<source::journal::Component>("loki.source.journal").reads_logs(ReaderKind::Streams),
    #[cfg(feature = "kafka")]
    component::<source::kafka::Component>("loki.source.kafka"),
    component::<source::kubernetes::Component>("loki.source.kubernetes")
        .reads_logs(ReaderKind::Streams),
    component::<source::kubernetes_events::Component>("loki.source.kubernetes_events"),
    component::<source::podlogs::Component>("loki.source.podlogs").reads_logs(ReaderKind::Streams),
    component::<source::syslog::Component>("loki.source.syslog").deferrable(),
    component::<write::Component>("loki.write")
        .with_orphan(&write::ORPHAN)
        .serves_in_tests(),
];
