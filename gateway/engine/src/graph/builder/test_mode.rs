//! Differences in test mode: nothing is fetched, and files that only inactive components need may
//! be missing.

use std::{any::Any, future::Future, pin::Pin, sync::Arc};

use syntax::{Diagnostics, Object, Span, Value};
use tokio_util::sync::CancellationToken;

use super::{GraphBuilder, PreparedNode, RuntimeEnvironment};
use crate::{
    batch::Consumer,
    graph::{
        ComponentContext, ComponentError, Definition, TestRole,
        definition::{ComponentInstance, ErasedArguments},
        node::{ComponentSlot, GraphNode, NodeRuntime},
        plan::PlannedNode,
    },
};

impl RuntimeEnvironment<'_> {
    /// Whether a component of this type may fetch its exports.
    pub(super) fn may_fetch(&self, name: &str) -> bool {
        let test_mode = self.test_mode;
        test_mode.is_none_or(|mode| (mode.part)(name) != TestRole::Mocked)
    }

    /// Whether a component of this type may fail to build because a file is missing.
    pub(super) fn may_lack(
        &self,
        name: &str,
        node: &PlannedNode,
        files: &[(Span, String)],
    ) -> bool {
        let test_mode = self.test_mode;
        test_mode.is_some_and(|mode| (mode.part)(name) != TestRole::Runs)
            && node.lacks_files(files, &mut Diagnostics::default())
    }
}

impl GraphBuilder<'_> {
    /// Uses the exports from the test for a component that may not fetch them.
    pub(super) fn use_test_exports(
        &mut self,
        environment: RuntimeEnvironment<'_>,
        node: PlannedNode,
    ) {
        let configured = environment
            .test_mode
            .and_then(|mode| mode.exports.get(&*node.id));
        match configured.cloned() {
            Some(exports) => self.add_value_node(node, Value::Object(exports)),
            None => {
                let reason = "tests do not fetch data, and this test does not specify the component's \
                     exports";
                self.report_fetch_error(&node, &reason.into());
            }
        }
    }

    /// Substitutes a placeholder for a component that cannot be built. It can be referenced, and
    /// the test can capture its input. Its other exports are unknown unless the test specifies
    /// them.
    pub(super) fn substitute(
        &mut self,
        environment: RuntimeEnvironment<'_>,
        node: PlannedNode,
        definition: &'static Definition,
    ) {
        let Some(test_mode) = environment.test_mode else {
            return;
        };
        if (test_mode.part)(definition.name) == TestRole::Runs {
            if !self.diagnostics.has_errors() {
                let message = "this block depends on a component whose value tests do not fetch; \
                    specify that component's exports in the test";
                self.diagnostics.push(node.error(message));
            }
            return;
        }

        let slot = ComponentSlot::new(&node, environment.services);
        let fields = (definition.exports)().fields.iter();
        let exports = fields.map(|field| {
            let handle = (test_mode.handle)(&field.type_name, &slot.port);
            let value = handle.unwrap_or_else(|| Value::unknown_of(&field.type_name));
            (field.name.clone(), value)
        });
        let exports = Value::Object(exports.collect::<Object>());
        let exports = test_mode.exports(&node.id, exports);
        self.exports.insert(node.id.clone(), exports.clone());

        let runtime = NodeRuntime {
            arguments: Box::new(PlaceholderArguments),
            instance: Arc::new(PlaceholderArguments),
            number: 0,
            port: slot.port,
            gate: None,
            task: None,
        };
        let node = GraphNode::working(node, runtime, exports, slot.health);
        self.prepared.push(PreparedNode::New(Box::new(node)));
    }
}

/// The placeholder for a component that was not built.
struct PlaceholderArguments;

impl ErasedArguments for PlaceholderArguments {
    fn equals(&self, _: &dyn ErasedArguments) -> bool {
        false
    }

    fn build(&self, _: ComponentContext) -> Result<Arc<dyn ComponentInstance>, ComponentError> {
        Ok(Arc::new(Self))
    }

    fn defer(&self, _: ComponentContext) -> Arc<dyn ComponentInstance> {
        Arc::new(Self)
    }

    fn as_any(&self) -> &dyn Any {
        self
    }
}

impl ComponentInstance for PlaceholderArguments {
    fn exports(&self) -> Value {
        Value::Unknown
    }

    fn debug_info(&self) -> Vec<(&'static str, Object)> {
        Vec::new()
    }

    fn consumer(&self) -> Option<Arc<dyn Consumer>> {
        None
    }

    fn run(
        &self,
        _: CancellationToken,
    ) -> Pin<Box<dyn Future<Output = Result<(), ComponentError>> + Send>> {
        Box::pin(async { Ok(()) })
    }
}
