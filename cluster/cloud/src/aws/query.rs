//! The query protocol of EC2, Auto Scaling, Elastic Load Balancing and STS: a form in, XML out.

use super::Aws;
use super::call::{Call, service};
use super::transport::{Request, Response};
use super::xml::Element;
use crate::{Error, tags};
use http::Method;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use std::fmt::Display;

/// Maximum number of pages in a listing, in case its tokens form a cycle.
pub(super) const MAX_PAGES: usize = 500;

/// All but the unreserved characters of RFC 3986.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

pub(super) fn encode(text: &str) -> String {
    utf8_percent_encode(text, ESCAPED).to_string()
}

/// Returns the name of the filter that selects by the cluster's tag.
pub(super) fn cluster_filter() -> String {
    format!("tag:{}", tags::CLUSTER)
}

/// An action with its parameters.
#[derive(Clone)]
pub(super) struct Query {
    pub(super) action: &'static str,
    /// The encoded parameters, each after an ampersand.
    parameters: String,
}

impl Query {
    pub(super) fn new(action: &'static str) -> Self {
        Self { action, parameters: String::new() }
    }

    pub(super) fn with(mut self, name: &str, value: impl Display) -> Self {
        // Spaces as botocore writes them: moto checks signatures against its own encoding of the form.
        self.parameters.extend(["&", name, "=", &encode(&value.to_string()).replace("%20", "+")]);
        self
    }

    /// Adds a parameter for each value, such as that of an `Option`. A `#` in the name becomes its position, from 1.
    pub(super) fn each(self, name: &str, values: impl IntoIterator<Item: Display>) -> Self {
        (1..).zip(values).fold(self, |query, (n, value)| query.with(&name.replace('#', &n.to_string()), value))
    }

    fn name(&self) -> &'static str {
        self.action.split_once(':').map_or(self.action, |(_, name)| name)
    }

    pub(super) fn to_call(&self, aws: &Aws) -> Call {
        let version = match service(self.action) {
            "ec2" => "2016-11-15",
            "autoscaling" => "2011-01-01",
            "elasticloadbalancing" => "2015-12-01",
            "sts" => "2011-06-15",
            other => unreachable!("{other} does not use the query protocol"),
        };
        let region = aws.machine().region.clone();
        let request = Request::new(aws.endpoint(service(self.action), &region), Method::POST, "/")
            .header("content-type", "application/x-www-form-urlencoded; charset=utf-8")
            .body(format!("Action={}&Version={version}{}", self.name(), self.parameters));
        Call { action: self.action, region, request, is_idempotent: self.name().starts_with("Describe") }
    }

    /// Returns the element with the action's output. EC2 puts that in the root, the others one level below.
    pub(super) fn output(&self, response: &Response) -> Result<Element, Error> {
        let mut root = Element::parse(self.action, response.body())?.named(&format!("{}Response", self.name()))?;
        Ok(root.take(&format!("{}Result", self.name())).unwrap_or(root))
    }
}

impl Aws {
    pub(super) async fn query(&self, query: &Query) -> Result<Element, Error> {
        query.output(&self.call(query.to_call(self)).await?)
    }

    /// Returns the members of `list` from all pages. Only a page without a token is the last, even if others are empty.
    pub(super) async fn list(&self, query: Query, list: &str) -> Result<Vec<Element>, Error> {
        let (parameter, field) = match service(query.action) {
            "ec2" => ("NextToken", "nextToken"),
            "elasticloadbalancing" => ("Marker", "NextMarker"),
            _ => ("NextToken", "NextToken"),
        };
        let (mut members, mut next) = (Vec::new(), query.clone());
        for _ in 0..MAX_PAGES {
            let mut page = self.query(&next).await?;
            members.extend(page.take(list).map(Element::into_children).unwrap_or_default());
            let Some(token) = page.text(field) else { return Ok(members) };
            next = query.clone().with(parameter, token);
        }
        Err(too_many_pages(query.action))
    }
}

pub(super) fn too_many_pages(action: &'static str) -> Error {
    Error::no_response(action, format!("the listing has more than {MAX_PAGES} pages"))
}

/// Orders a listing, and drops members that appeared on two pages.
pub(super) fn ordered<T>(mut members: Vec<T>, key: fn(&T) -> &String) -> Vec<T> {
    members.sort_by(|a, b| key(a).cmp(key(b)));
    members.dedup_by(|a, b| key(a) == key(b));
    members
}
