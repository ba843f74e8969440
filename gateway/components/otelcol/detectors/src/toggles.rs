//! The `resource_attributes` blocks, which enable or disable each attribute of a detector.

use std::{fmt, marker::PhantomData};

use syntax::{Arguments, Field, Schema, decode::Fields};

/// The attributes of a detector.
pub(super) trait AttributeCatalog:
    Clone + fmt::Debug + PartialEq + Send + Sync + 'static
{
    /// Each attribute, and whether it is enabled by default.
    const ATTRIBUTES: &'static [(&'static str, bool)];

    /// Whether the detector's block has its own `fail_on_missing_metadata`.
    const CAN_FAIL: bool;

    /// The schema of `resource_attributes`.
    fn attributes_schema() -> &'static Schema;

    /// The schema of the detector's block, if it has no other arguments.
    fn block_schema() -> &'static Schema;
}

/// Defines a [`AttributeCatalog`] per detector, from its default and its opt-in attributes.
macro_rules! attribute_catalog {
    (@) => { false };
    (@can_fail) => { true };
    ($($name:ident $(($can_fail:ident))?: [$($added:literal),*] or [$($other:literal),*];)+) => {$(
        #[doc = concat!("The attributes of the detector ", stringify!($name), ".")]
        #[derive(Clone, Debug, PartialEq)]
        pub(super) struct $name;

        impl $crate::toggles::AttributeCatalog
            for $name
        {
            const ATTRIBUTES: &'static [(&'static str, bool)] =
                &[$(($added, true),)* $(($other, false),)*];

            const CAN_FAIL: bool =
                $crate::toggles::attribute_catalog!(
                    @$($can_fail)?
                );

            fn attributes_schema() -> &'static ::syntax::Schema {
                static SCHEMA: ::std::sync::LazyLock<::syntax::Schema> =
                    ::std::sync::LazyLock::new(super::toggles::attributes_schema::<$name>);
                &SCHEMA
            }

            fn block_schema() -> &'static ::syntax::Schema {
                static SCHEMA: ::std::sync::LazyLock<::syntax::Schema> =
                    ::std::sync::LazyLock::new(super::toggles::block_schema::<$name>);
                &SCHEMA
            }
        }
    )+};
}

pub(super) use attribute_catalog;

/// The enabled attributes of a detector.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct AttributeToggles<C> {
    added: Vec<&'static str>,
    of: PhantomData<C>,
}

impl<C: AttributeCatalog> AttributeToggles<C> {
    /// Whether an attribute is enabled. Attributes without a toggle always are.
    pub(super) fn has(&self, attribute: &str) -> bool {
        let can_be_chosen = C::ATTRIBUTES.iter().any(|(name, _)| *name == attribute);
        !can_be_chosen || self.added.contains(&attribute)
    }
}

/// Enables or disables one attribute.
#[derive(syntax::Arguments, Clone, Debug, PartialEq)]
pub(super) struct AttributeToggle {
    /// Whether to add the attribute.
    #[attr]
    enabled: bool,
}

pub(super) fn attributes_schema<C: AttributeCatalog>() -> Schema {
    let field = |(name, is_added): &(&str, bool)| {
        let doc = if *is_added {
            "Enabled by default."
        } else {
            "Disabled by default."
        };
        Field::block::<AttributeToggle>(name, doc, false, 0)
    };
    Schema {
        doc: "Selects the attributes to add.",
        fields: C::ATTRIBUTES.iter().map(field).collect(),
    }
}

impl<C: AttributeCatalog> Arguments for AttributeToggles<C> {
    fn schema() -> &'static Schema {
        C::attributes_schema()
    }

    fn from_fields(fields: &mut Fields<'_, '_>) -> Option<Self> {
        let mut added = Vec::new();
        for (name, is_added) in C::ATTRIBUTES {
            let toggle = fields.optional_block::<AttributeToggle>(name)?;
            if toggle.map_or(*is_added, |toggle| toggle.enabled) {
                added.push(*name);
            }
        }
        Some(Self {
            added,
            of: PhantomData,
        })
    }
}

/// The block of a detector without arguments of its own.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct DetectorBlock<C> {
    pub(super) fail_on_missing_metadata: bool,
    pub(super) resource_attributes: AttributeToggles<C>,
}

/// The argument that only some blocks have.
const CAN_FAIL: &str = "fail_on_missing_metadata";

pub(super) fn block_schema<C: AttributeCatalog>() -> Schema {
    let mut fields = Vec::new();
    if C::CAN_FAIL {
        let doc = "Whether an unreachable metadata service is an error. The top-level argument of \
             the same name applies to all detectors.";
        fields.push(Field::attribute::<bool>(
            CAN_FAIL,
            doc,
            false,
            Some("false".to_owned()),
        ));
    }
    let doc = "Selects the attributes to add.";
    fields.push(Field::block::<AttributeToggles<C>>(
        "resource_attributes",
        doc,
        false,
        0,
    ));
    Schema {
        doc: "Configures the detector.",
        fields,
    }
}

impl<C: AttributeCatalog> Arguments for DetectorBlock<C> {
    fn schema() -> &'static Schema {
        C::block_schema()
    }

    fn from_fields(fields: &mut Fields<'_, '_>) -> Option<Self> {
        Some(Self {
            fail_on_missing_metadata: C::CAN_FAIL && fields.or_else(CAN_FAIL, || false)?,
            resource_attributes: fields.block_or_empty("resource_attributes")?,
        })
    }
}
