//! Finds the tenants that the stages set from the configuration, which `allowed_tenants` does not
//! restrict.

use std::sync::Arc;

use engine::batch::{TENANT_LABEL, Tenant};
use support::tenant_assignment::UNTRUSTED_TENANT_LABEL;

use super::{StageBlock, line::PipelineLine, stage::LineStage};

pub(super) fn find_constant_tenants(stages: &[StageBlock]) -> Vec<Tenant> {
    let mut tenants = Vec::new();
    for stage in stages {
        match stage {
            StageBlock::Match(stage) => tenants.extend(find_constant_tenants(&stage.stages)),
            StageBlock::StaticLabels(stage) => {
                tenants.extend(stage.constant_tenant().map(Tenant::sanitize))
            }
            StageBlock::Tenant(stage) => {
                tenants.extend(stage.constant_tenant().map(Tenant::sanitize))
            }
            _ => {}
        }
    }
    tenants
}

/// Whether the purpose of a stage is to set the tenant.
pub(super) fn assigns_tenants(stages: &[StageBlock]) -> bool {
    stages.iter().any(|stage| match stage {
        StageBlock::Match(stage) => assigns_tenants(&stage.stages),
        StageBlock::StaticLabels(stage) => stage.constant_tenant().is_some(),
        StageBlock::Tenant(_) => true,
        _ => false,
    })
}

/// A last stage that marks the lines whose data names one of those tenants.
pub(super) struct UntrustedTenantMarker(pub(super) Arc<[Tenant]>);

impl LineStage for UntrustedTenantMarker {
    fn apply(&self, line: &mut PipelineLine) -> bool {
        let is_listed = |name: &str| self.0.contains(&Tenant::sanitize(name));
        if !line.has_constant_tenant && line.labels.get(TENANT_LABEL).is_some_and(is_listed) {
            line.set_label(UNTRUSTED_TENANT_LABEL, "true");
        }
        true
    }
}
