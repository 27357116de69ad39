//! Query parameters of a request.

use api::go::url::unescape_query;
use std::collections::BTreeMap;

/// The parameters of a request. Several values of one name keep their order.
#[derive(Clone, Debug, Default)]
pub(super) struct Query(BTreeMap<String, Vec<String>>);

impl Query {
    /// Parses the text after the question mark. Returns `None` if it is not UTF-8: leaving out a value could turn a
    /// command into another one.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let mut parameters: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for pair in text.split('&').filter(|pair| !pair.is_empty()) {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            parameters.entry(unescape_query(name)?).or_default().push(unescape_query(value)?);
        }
        Some(Self(parameters))
    }

    /// Returns all values of a parameter.
    pub(super) fn all(&self, name: &str) -> &[String] {
        self.0.get(name).map_or(&[], Vec::as_slice)
    }

    /// Returns the first value of a parameter.
    pub(super) fn first(&self, name: &str) -> Option<&str> {
        self.all(name).first().map(String::as_str)
    }

    /// Returns whether a flag is set. As in Kubernetes, every value except `false` and `0` counts as true.
    pub(super) fn flag(&self, name: &str) -> bool {
        self.first(name).is_some_and(|value| value != "0" && !value.eq_ignore_ascii_case("false"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parameters_are_decoded_and_keep_their_order() {
        let query =
            Query::parse("command=sh&command=-c&command=echo+%22a%26b%22&tty=1&stdin=False&").expect("it is UTF-8");
        assert_eq!(query.all("command"), ["sh", "-c", "echo \"a&b\""]);
        assert_eq!(["tty", "stdin", "none"].map(|name| query.flag(name)), [true, false, false]);
        assert!(Query::parse("command=rm&command=%ff").is_none() && Query::parse("bad=%zz").is_none());
    }
}
