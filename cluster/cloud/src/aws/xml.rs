//! XML responses as trees, with fields addressed by paths such as `placement/availabilityZone`.

use super::parse_time;
use crate::{Error, Tags};
use quick_xml::Reader;
use quick_xml::escape::unescape;
use quick_xml::events::Event;
use rt::time::Timestamp;
use std::str::FromStr;

/// Maximum nesting depth, because trees are dropped recursively. An instance's deepest field is at level 11.
const MAX_DEPTH: usize = 32;

/// An element without its attributes and namespace.
pub(super) struct Element {
    /// The action whose response it is part of, for errors.
    action: &'static str,
    pub(super) name: String,
    pub(super) text: String,
    children: Vec<Element>,
}

impl Element {
    /// Parses a document and returns its root. A truncated document is an error.
    pub(super) fn parse(action: &'static str, document: &[u8]) -> Result<Self, Error> {
        Self::read(action, document).map_err(|cause| Error::no_response(action, format!("malformed XML: {cause}")))
    }

    fn read(action: &'static str, document: &[u8]) -> Result<Self, Box<dyn std::error::Error>> {
        let mut reader = Reader::from_str(str::from_utf8(document)?);
        reader.config_mut().expand_empty_elements = true;
        let mut open: Vec<Self> = Vec::new();
        loop {
            let depth = open.len();
            match (reader.read_event()?, open.last_mut()) {
                (Event::Start(_), _) if depth == MAX_DEPTH => return Err("it is nested too deeply".into()),
                (Event::Start(tag), _) => {
                    let name = tag.local_name().to_string();
                    open.push(Self { action, name, text: String::new(), children: Vec::new() });
                }
                (Event::End(_), _) => match (open.pop(), open.last_mut()) {
                    (child, Some(parent)) => parent.children.extend(child),
                    (root, None) => return Ok(root.ok_or("it begins with an end tag")?),
                },
                (Event::Text(text), Some(element)) => element.text.push_str(&text),
                (Event::CData(text), Some(element)) => element.text.push_str(&text),
                (Event::GeneralRef(name), Some(element)) => element.text.push_str(&unescape(&format!("&{};", &*name))?),
                (Event::Eof, _) => return Err("it is incomplete".into()),
                _ => {}
            }
        }
    }

    /// Checks the name, so that no other document is mistaken for an empty listing.
    pub(super) fn named(self, name: &str) -> Result<Self, Error> {
        if self.name == name { Ok(self) } else { Err(self.invalid(name)) }
    }

    pub(super) fn find(&self, path: &str) -> Option<&Self> {
        path.split('/').try_fold(self, |element, name| element.children.iter().find(|child| child.name == name))
    }

    /// Removes and returns a child.
    pub(super) fn take(&mut self, name: &str) -> Option<Self> {
        self.children.iter().position(|child| child.name == name).map(|index| self.children.remove(index))
    }

    pub(super) fn into_children(self) -> Vec<Self> {
        self.children
    }

    /// Returns the members of a list. AWS may omit an empty one.
    pub(super) fn items(&self, path: &str) -> std::slice::Iter<'_, Self> {
        self.find(path).map(|list| list.children.iter()).unwrap_or_default()
    }

    /// Returns the text of a field, unless it is absent or empty.
    pub(super) fn text(&self, path: &str) -> Option<&str> {
        self.find(path).map(|field| &*field.text).filter(|text| !text.is_empty())
    }

    /// Parses a required field.
    pub(super) fn get<T: FromStr>(&self, path: &str) -> Result<T, Error> {
        self.convert(path, |text| text.parse().ok())
    }

    pub(super) fn time(&self, path: &str) -> Result<Timestamp, Error> {
        self.convert(path, parse_time)
    }

    pub(super) fn convert<T>(&self, path: &str, convert: impl FnOnce(&str) -> Option<T>) -> Result<T, Error> {
        self.text(path).and_then(convert).ok_or_else(|| self.invalid(path))
    }

    /// Returns a list of tags or attributes. Only EC2 writes their fields in lower case.
    pub(super) fn pairs(&self, path: &str) -> Tags {
        let field = |pair: &Self, lower, upper| pair.text(lower).or(pair.text(upper)).unwrap_or_default().to_owned();
        self.items(path).map(|pair| (field(pair, "key", "Key"), field(pair, "value", "Value"))).collect()
    }

    pub(super) fn invalid(&self, path: &str) -> Error {
        let found = self.text(path).map(|text| format!(", but {text:?}")).unwrap_or_default();
        Error::no_response(self.action, format!("the response has no valid {path}{found}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_documents_are_read() {
        let parse = |text: &str| Element::parse("test", text.as_bytes());
        let document = "<?xml version=\"1.0\"?>\n<a xmlns=\"x\"><b/><c><d>1 &amp; &#x32;<![CDATA[<]]></d></c></a>";
        let root = parse(document).unwrap();
        assert_eq!([root.text("b"), root.text("c/d"), root.text("d")], [None, Some("1 & 2<"), None]);
        assert!((0..document.len()).all(|end| parse(&document[..end]).is_err()));
        for wrong in ["</a>", "<a></b>", "<a>&unknown;</a>", &("<a>".repeat(33) + &"</a>".repeat(33))] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
    }
}
