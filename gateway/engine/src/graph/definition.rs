//! A kind of component without its type, as the table lists it and the engine handles it.

use std::{any::Any, fmt, future::Future, pin::Pin, sync::Arc};

use syntax::{Decoder, Field, Object, Schema, Value, ast::Body};
use tokio_util::sync::CancellationToken;

use super::{
    Component, ComponentContext, Fetch, Import, Part, TargetsDown,
    import::{self, Read},
    late::Late,
};
use crate::batch::Consumer;

/// How far a component is from being finished, in Alloy's words.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stability {
    /// May change or vanish.
    Experimental,
    /// Will stay, may change.
    PublicPreview,
    /// Stays as it is.
    GenerallyAvailable,
}

impl Stability {
    /// The word of `--stability.level`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Experimental => "experimental",
            Self::PublicPreview => "public-preview",
            Self::GenerallyAvailable => "generally-available",
        }
    }
}

/// Whether a block of this kind carries a name of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Label {
    /// A component: any number of blocks, each with its label.
    Required,
    /// A configuration block such as `logging`: at most one, without a label.
    None,
}

/// A row of a table of components.
#[derive(Clone, Copy)]
pub struct Definition {
    /// The name in the configuration, `otelcol.exporter.otlp`.
    pub name: &'static str,
    /// How finished it is.
    pub stability: Stability,
    /// Whether its blocks have labels.
    pub label: Label,
    /// The arguments that it takes.
    pub arguments: fn() -> &'static Schema,
    /// The values that it offers.
    pub exports: fn() -> &'static Schema,
    /// What it does in a test of a configuration. It asks nobody there unless somebody has thought about it.
    pub part: Part,
    pub(super) decode: fn(&Body, &mut Decoder<'_>) -> Option<Box<dyn Arguments>>,
    /// For what has to fetch its exports before others can be made.
    pub(super) open: Option<Open>,
    /// For what brings a module.
    pub(super) read: Option<Read>,
    /// Whether the graph runs without it as long as files are missing that its arguments name.
    pub(super) is_patient: bool,
}

/// The row of a component that is generally available.
pub const fn component<C: Component>(name: &'static str) -> Definition {
    Definition::component::<C>(name, Stability::GenerallyAvailable)
}

/// The row of a block without a label that is generally available.
pub const fn block<C: Component>(name: &'static str) -> Definition {
    Definition::block::<C>(name, Stability::GenerallyAvailable)
}

impl Definition {
    /// The row of a component.
    pub const fn component<C: Component>(name: &'static str, stability: Stability) -> Self {
        Self {
            name,
            stability,
            label: Label::Required,
            arguments: <C::Arguments as syntax::Arguments>::schema,
            exports: <C::Exports as syntax::Exports>::schema,
            part: Part::Stands,
            decode: decode::<C>,
            open: None,
            read: None,
            is_patient: false,
        }
    }

    /// The row of a component that has to fetch its exports before others can be made.
    pub const fn fetching<C: Fetch>(name: &'static str, stability: Stability) -> Self {
        Self {
            open: Some(open::<C>),
            ..Self::component::<C>(name, stability)
        }
    }

    /// The same for a component that may begin later than the others: when the files are there that its
    /// arguments name. It offers nothing that others could refer to.
    #[must_use]
    pub const fn patient(self) -> Self {
        Self {
            is_patient: true,
            ..self
        }
    }

    /// The same for a component that has to do with nothing but the data that it gets: it does in a test what it
    /// always does.
    #[must_use]
    pub const fn runs_in_tests(self) -> Self {
        Self {
            part: Part::Runs,
            ..self
        }
    }

    /// The same for one that reads a file when a configuration is loaded, or that changes what it sends: its requests
    /// stay in the log of a test, and are what is compared.
    #[must_use]
    pub const fn serves_in_tests(self) -> Self {
        Self {
            part: Part::Serves,
            ..self
        }
    }

    /// The row of an import of a module.
    pub const fn import<C: Import>(name: &'static str, stability: Stability) -> Self {
        Self {
            read: Some(import::read::<C>),
            ..Self::fetching::<C>(name, stability)
        }
    }

    /// The row of a configuration block, of which there is one at most.
    pub const fn block<C: Component>(name: &'static str, stability: Stability) -> Self {
        Self {
            label: Label::None,
            ..Self::component::<C>(name, stability)
        }
    }
}

impl Definition {
    /// Whether it has to fetch its exports before a configuration with it can be loaded.
    pub fn fetches(&self) -> bool {
        self.open.is_some()
    }

    /// Whether it brings a module.
    pub(super) fn is_import(&self) -> bool {
        self.read.is_some()
    }

    /// The exports before there is a component: each is there, and no more is known of it than
    /// what kind of handle it is, if it is one.
    pub(super) fn unknown_exports(&self) -> Value {
        let fields = (self.exports)().fields.iter();
        let unknown = |field: &'static Field| Value::unknown_of(&field.type_name);
        Value::Object(
            fields
                .map(|field| (field.name.clone(), unknown(field)))
                .collect::<Object>(),
        )
    }
}

impl fmt::Debug for Definition {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Definition({})", self.name)
    }
}

fn decode<C: Component>(body: &Body, decoder: &mut Decoder<'_>) -> Option<Box<dyn Arguments>> {
    let arguments = <C::Arguments as syntax::Arguments>::decode(body, decoder)?;
    Some(Box::new(Decoded::<C>(arguments)))
}

/// The decoded arguments of some component.
pub(super) trait Arguments: Send + Sync {
    /// Whether a component with the other arguments would be the same.
    fn equals(&self, other: &dyn Arguments) -> bool;

    /// Makes a component of them.
    fn build(&self, ctx: ComponentContext) -> Result<Arc<dyn Instance>, String>;

    /// Stands for a component that cannot be made of them yet.
    fn late(&self, ctx: ComponentContext) -> Arc<dyn Instance>;

    fn as_any(&self) -> &dyn Any;
}

struct Decoded<C: Component>(C::Arguments);

/// The arguments of a component of this type, if they are.
pub(super) fn decoded<C: Component>(arguments: &dyn Arguments) -> Option<&C::Arguments> {
    let decoded = arguments.as_any().downcast_ref::<Decoded<C>>()?;
    Some(&decoded.0)
}

impl<C: Component> Arguments for Decoded<C> {
    fn equals(&self, other: &dyn Arguments) -> bool {
        other
            .as_any()
            .downcast_ref::<Self>()
            .is_some_and(|other| self.0 == other.0)
    }

    fn build(&self, ctx: ComponentContext) -> Result<Arc<dyn Instance>, String> {
        Ok(Arc::new(Built(Arc::new(C::build(self.0.clone(), ctx)?))))
    }

    fn late(&self, ctx: ComponentContext) -> Arc<dyn Instance> {
        Arc::new(Late::<C>::new(self.0.clone(), ctx))
    }

    fn as_any(&self) -> &dyn Any {
        self
    }
}

/// Makes a component that fetches its exports for the first time.
pub(super) type Open = fn(&dyn Arguments, ComponentContext) -> Opened;

/// Such a component in the making.
pub(super) type Opened = Pin<Box<dyn Future<Output = Result<Arc<dyn Instance>, String>> + Send>>;

fn open<C: Fetch>(arguments: &dyn Arguments, ctx: ComponentContext) -> Opened {
    let built = decoded::<C>(arguments)
        .ok_or_else(|| "the arguments are of another kind of component".to_owned())
        .and_then(|arguments| C::build(arguments.clone(), ctx));
    Box::pin(async move {
        let component = Arc::new(built?);
        component.fetch().await?;
        Ok(Arc::new(Built(component)) as Arc<dyn Instance>)
    })
}

/// A component that was built, of whatever kind.
pub(super) trait Instance: Send + Sync {
    fn exports(&self) -> Value;
    fn debug_info(&self) -> Vec<(&'static str, Object)>;
    fn consumer(&self) -> Option<Arc<dyn Consumer>>;
    fn run(
        &self,
        stop: CancellationToken,
    ) -> Pin<Box<dyn Future<Output = Result<(), String>> + Send>>;

    fn targets_down(&self) -> Option<TargetsDown> {
        None
    }

    /// Whether it stands for a component that could not be made yet.
    fn is_late(&self) -> bool {
        false
    }
}

pub(super) struct Built<C>(pub(super) Arc<C>);

impl<C: Component> Instance for Built<C> {
    fn exports(&self) -> Value {
        syntax::Exports::to_object(&self.0.exports())
    }

    fn debug_info(&self) -> Vec<(&'static str, Object)> {
        self.0.debug_info()
    }

    fn targets_down(&self) -> Option<TargetsDown> {
        self.0.targets_down()
    }

    fn consumer(&self) -> Option<Arc<dyn Consumer>> {
        self.0.consumer()
    }

    fn run(
        &self,
        stop: CancellationToken,
    ) -> Pin<Box<dyn Future<Output = Result<(), String>> + Send>> {
        Box::pin(self.0.clone().run(stop))
    }
}
