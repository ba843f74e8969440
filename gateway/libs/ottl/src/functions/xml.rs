//! Converts XML to maps, and edits it using XPath.

mod document;
mod maps;
mod xpath;

use std::borrow::Cow;

use super::{
    CompiledArgument, FunctionInputs, FunctionParameter, OttlFunction, ParameterKind, converter,
    literal_text, optional, required,
};
use crate::EvalError;
use crate::error::CheckError;
use document::{NodeKind as Node, ROOT, XmlDocument};
use xpath::{XPath, XPathMatch};

const TARGET: FunctionParameter = required("target", ParameterKind::Text);

pub(super) const TABLE: &[OttlFunction] = &[
    converter("ParseXML", super::text::TARGET, |inputs| {
        let text = charged_xml(inputs, 0)?;
        maps::to_full_map(&text)
    }),
    converter("ParseSimplifiedXML", super::text::TARGET, |inputs| {
        maps::to_simplified_map(&document(inputs)?)
    }),
    converter(
        "GetXML",
        &[TARGET, required("xpath", ParameterKind::WrittenText)],
        |inputs| {
            if inputs.text(0)?.is_empty() {
                return Ok("".into());
            }
            let document = document(inputs)?;
            let mut out = String::new();
            for found in inputs.ready::<XPath>(1)?.find(&document) {
                match found {
                    XPathMatch::Attribute(..) => document::escape(&mut out, found.text(&document)),
                    XPathMatch::Node(node) => match &document.node(node).kind {
                        Node::Element { .. } | Node::Text(_) => document.write(node, &mut out),
                        Node::Data(text) => document::escape(&mut out, text),
                        _ => {}
                    },
                }
            }
            Ok(out.into())
        },
    )
    .checked(|arguments, _| read_path(arguments, "")),
    converter(
        "RemoveXML",
        &[TARGET, required("xpath", ParameterKind::WrittenText)],
        |inputs| {
            if inputs.text(0)?.is_empty() {
                return Ok("".into());
            }
            let mut document = document(inputs)?;
            let mut nodes = Vec::new();
            for found in inputs.ready::<XPath>(1)?.find(&document) {
                match found {
                    XPathMatch::Attribute(node, name) => document.remove_attribute(node, &name),
                    XPathMatch::Node(ROOT) => {}
                    XPathMatch::Node(node) => nodes.push(node),
                }
            }
            document.detach(&nodes);
            Ok(document.text().into())
        },
    )
    .checked(|arguments, _| read_path(arguments, "")),
    converter(
        "InsertXML",
        &[
            TARGET,
            required("xpath", ParameterKind::WrittenText),
            required("sub_document", ParameterKind::Text),
        ],
        |inputs| {
            if inputs.text(0)?.is_empty() {
                return Ok("".into());
            }
            let mut document = document(inputs)?;
            let inserted = XmlDocument::new(&charged_xml(inputs, 2)?)?;
            // The inserted nodes can have only one parent, so only the first match receives them.
            let mut parents = inputs.ready::<XPath>(1)?.find(&document).into_iter();
            match parents.next() {
                Some(XPathMatch::Node(node)) if document.node(node).can_hold() => {
                    document.graft(node, &inserted);
                    Ok(document.text().into())
                }
                Some(_) => Err(EvalError::new("InsertXML XPath selected non-element")),
                None => Ok(document.text().into()),
            }
        },
    )
    .checked(|arguments, _| read_path(arguments, "")),
    converter(
        "ConvertAttributesToElementsXML",
        &[TARGET, optional("xpath", ParameterKind::WrittenText)],
        |inputs| {
            let mut document = document(inputs)?;
            for found in inputs.ready::<XPath>(1)?.find(&document) {
                if let XPathMatch::Attribute(node, name) = &found {
                    let text = found.text(&document).to_owned();
                    document.remove_attribute(*node, name);
                    let element = document.add(*node, Node::element(name));
                    document.add(element, Node::Text(text));
                }
            }
            Ok(document.text().into())
        },
    )
    .checked(|arguments, _| read_path(arguments, "//@*")),
    converter(
        "ConvertTextToElementsXML",
        &[
            TARGET,
            optional("xpath", ParameterKind::WrittenText),
            optional("element_name", ParameterKind::WrittenText),
        ],
        |inputs| {
            let mut document = document(inputs)?;
            let name = inputs.text_or(2, "")?;
            let name = if name.is_empty() { "value" } else { &*name };
            for found in inputs.ready::<XPath>(1)?.find(&document) {
                if let XPathMatch::Node(node) = found {
                    wrap_text_nodes(&mut document, node, name);
                }
            }
            Ok(document.text().into())
        },
    )
    .checked(|arguments, _| read_path(arguments, "/")),
];

/// Compiles the XPath argument, or `default` if it is absent.
fn read_path(arguments: &mut [CompiledArgument], default: &str) -> Result<(), CheckError> {
    let given = literal_text(arguments, 1).filter(|path| !path.is_empty());
    arguments[1] = CompiledArgument::ready(XPath::new(given.unwrap_or(default))?);
    Ok(())
}

/// Evaluates an XML argument, and charges for its elements, text nodes and attributes.
fn charged_xml(inputs: FunctionInputs<'_>, index: usize) -> Result<Cow<'_, str>, EvalError> {
    let text = inputs.text(index)?;
    inputs.memory().charge_split(&text, &["<", ">", "="])?;
    Ok(text)
}

fn document(inputs: FunctionInputs<'_>) -> Result<XmlDocument, EvalError> {
    let document = XmlDocument::new(&charged_xml(inputs, 0)?);
    document.map_err(|error| EvalError::new(format!("parse xml: {error}")))
}

/// Wraps each text node that has siblings in an element.
fn wrap_text_nodes(document: &mut XmlDocument, top: usize, name: &str) {
    let mut open = vec![top];
    while let Some(node) = open.pop() {
        let children = document.node(node).children.clone();
        let is_text = |node: &&usize| matches!(document.node(**node).kind, Node::Text(_));
        let texts: Vec<usize> = children.iter().filter(is_text).copied().collect();
        let is_element = |node: &&usize| document.node(**node).can_hold();
        let elements: Vec<usize> = children.iter().filter(is_element).copied().collect();
        if !texts.is_empty() && texts.len() + elements.len() > 1 {
            for text in texts {
                document.wrap(text, name);
            }
        }
        open.extend(elements);
    }
}
