//! Kubernetes' functions of URLs. A URL is absolute or an absolute path.

use api::go::url::{Url, split_port, unescape};
use std::collections::BTreeMap;

use super::{Args, Function};
use crate::cost::Cost::{Rewrite, Unit};
use crate::meter::Outcome;
use crate::value::{Entries, Foreign, Value, no_overload};

pub(super) const FUNCTIONS: &[Function] = &[
    Function("url(string) URL", Rewrite, |a| {
        // The first parser refuses relative URLs, and only the second one knows fragments.
        let text = a.text(0)?;
        let url = Url::parse_request(text)
            .and_then(|_| Url::parse(text))
            .map_err(|error| format!("URL parse error during conversion from string: {error}"))?;
        Ok(Foreign::Url(url).into())
    }),
    Function("isURL(string) bool", Unit, |a| {
        a.meter.allocate(a.text(0)?.len())?;
        Ok(Url::parse_request(a.text(0)?).is_ok().into())
    }),
    Function("URL:getScheme() string", Unit, |a| a.string(&url(a)?.scheme)),
    Function("URL:getHost() string", Unit, |a| a.string(&url(a)?.host)),
    Function("URL:getHostname() string", Unit, |a| a.string(split_port(&url(a)?.host).0)),
    Function("URL:getPort() string", Unit, |a| a.string(split_port(&url(a)?.host).1)),
    Function("URL:getEscapedPath() string", Unit, |a| a.string(&url(a)?.path)),
    Function("URL:getQuery() {string [string]}", Unit, query),
];

fn url<'c>(args: &Args<'c, '_>) -> Outcome<&'c Url> {
    if let Foreign::Url(url) = args.foreign(0)? { Ok(url) } else { Err(no_overload()) }
}

/// Skips parameters that are malformed, as upstream.
fn query<'a>(args: &Args<'_, 'a>) -> Outcome<Value<'a>> {
    let query = &url(args)?.query;
    args.meter.allocate(query.len())?;
    let decode = |text: &str| Some(String::from_utf8_lossy(&unescape(&text.replace('+', " ")).ok()?).into_owned());
    let mut parameters = BTreeMap::<String, Vec<String>>::new();
    for parameter in query.split('&').filter(|parameter| !parameter.is_empty() && !parameter.contains(';')) {
        args.meter.allocate_items(1)?;
        let (name, value) = parameter.split_once('=').unwrap_or((parameter, ""));
        if let Some((name, value)) = decode(name).zip(decode(value)) {
            parameters.entry(name).or_default().push(value);
        }
    }
    let mut entries = Entries::default();
    for (name, values) in parameters {
        entries.insert(name.into(), args.strings(&mut values.iter().map(String::as_str))?, args.meter)?;
    }
    entries.build().map(Value::Map)
}
