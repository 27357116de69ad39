//! Validation of names and similar strings: label keys, DNS labels, port names, IP addresses and others.
//!
//! Every check returns a list of errors in upstream's words, which is empty for a valid value. None uses a regular
//! expression: the alphabets are small, and names are checked on every write.

use ipnet::IpNet;
use std::net::IpAddr;

/// Length limit of a DNS label, RFC 1123.
pub const LABEL_MAX: usize = 63;
/// Length limit of a DNS name, RFC 1123.
pub const SUBDOMAIN_MAX: usize = 253;
/// Maximum total size of an object's annotation keys and values in bytes, as upstream.
pub const ANNOTATIONS_MAX_BYTES: usize = 256 * 1024;
/// Length limit of a service name, RFC 6335.
const PORT_NAME_MAX: usize = 15;

const LABEL_FORM: &str = "[a-z0-9]([-a-z0-9]*[a-z0-9])?";
const DNS_1035_FORM: &str = "[a-z]([-a-z0-9]*[a-z0-9])?";
const QUALIFIED_FORM: &str = "([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9]";

/// Checks a DNS label, RFC 1123.
pub fn dns1123_label(value: &str) -> Vec<String> {
    let mut wrong = too_long(value, LABEL_MAX);
    if !is_label(value) {
        // A valid subdomain that is not a label contains dots. Reporting that helps more than the general message.
        wrong.push(if is_subdomain(value) {
            "must not contain dots".to_owned()
        } else {
            form(
                "a lowercase RFC 1123 label must consist of lower case alphanumeric characters or '-', and must start \
                 and end with an alphanumeric character",
                LABEL_FORM,
                &["my-name", "123-abc"],
            )
        });
    }
    wrong
}

/// Checks a DNS name, RFC 1123.
pub fn dns1123_subdomain(value: &str) -> Vec<String> {
    let mut wrong = too_long(value, SUBDOMAIN_MAX);
    if !is_subdomain(value) {
        wrong.push(form(
            "a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, '-' or '.', and must \
             start and end with an alphanumeric character",
            &format!("{LABEL_FORM}(\\.{LABEL_FORM})*"),
            &["example.com"],
        ));
    }
    wrong
}

/// Checks a DNS label, RFC 1035: the same as for RFC 1123, except that it begins with a letter.
pub fn dns1035_label(value: &str) -> Vec<String> {
    let mut wrong = too_long(value, LABEL_MAX);
    if !(is_label(value) && value.starts_with(|c: char| c.is_ascii_lowercase())) {
        wrong.push(form(
            "a DNS-1035 label must consist of lower case alphanumeric characters or '-', start with an alphabetic \
             character, and end with an alphanumeric character",
            DNS_1035_FORM,
            &["my-name", "abc-123"],
        ));
    }
    wrong
}

/// Applies a check of names to a name, or to the prefix of a generated name, which may end with a dash.
pub fn as_prefix(check: fn(&str) -> Vec<String>, value: &str, prefix: bool) -> Vec<String> {
    match value.strip_suffix('-') {
        Some(stem) if prefix && !stem.is_empty() => check(&format!("{stem}a")),
        Some(_) | None => check(value),
    }
}

/// Checks a name that becomes a segment of a URL path.
pub fn path_segment(value: &str) -> Vec<String> {
    if matches!(value, "." | "..") {
        return vec![format!("may not be '{value}'")];
    }
    let forbidden = ["/", "%"].into_iter().filter(|part| value.contains(part));
    forbidden.map(|part| format!("may not contain '{part}'")).collect()
}

/// Checks the characters of a path in a URL.
pub fn url_path(value: &str) -> Vec<String> {
    let in_alphabet = |b: u8| b.is_ascii_alphanumeric() || b"/-._~%!$&'()*+,;=:".contains(&b);
    if !value.is_empty() && value.bytes().all(in_alphabet) {
        Vec::new()
    } else {
        vec!["Invalid path (regex used for validation is '[A-Za-z0-9/\\-._~%!$&'()*+,;=:]+')".to_owned()]
    }
}

/// Checks a name that may have a DNS prefix, such as the key of a label.
pub fn qualified_name(value: &str) -> Vec<String> {
    const MESSAGE: &str = "must consist of alphanumeric characters, '-', '_' or '.', and must start and end with an \
                           alphanumeric character";
    const EXAMPLES: &[&str] = &["MyName", "my.name", "123-abc"];
    let mut wrong = Vec::new();
    let name = match value.split_once('/') {
        None => value,
        Some((_, name)) if name.contains('/') => {
            let form = form(MESSAGE, QUALIFIED_FORM, EXAMPLES);
            wrong.push(format!(
                "a qualified name {form} with an optional DNS subdomain prefix and '/' (e.g. 'example.com/MyName')"
            ));
            return wrong;
        }
        Some(("", name)) => {
            wrong.push("prefix part must be non-empty".to_owned());
            name
        }
        Some((prefix, name)) => {
            wrong.extend(dns1123_subdomain(prefix).into_iter().map(|text| format!("prefix part {text}")));
            name
        }
    };
    if name.is_empty() {
        wrong.push("name part must be non-empty".to_owned());
    } else if name.len() > LABEL_MAX {
        wrong.push(format!("name part {}", longer_than(LABEL_MAX)));
    }
    if !is_qualified(name) {
        wrong.push(format!("name part {}", form(MESSAGE, QUALIFIED_FORM, EXAMPLES)));
    }
    wrong
}

/// Checks the value of a label.
pub fn label_value(value: &str) -> Vec<String> {
    let mut wrong = too_long(value, LABEL_MAX);
    if !value.is_empty() && !is_qualified(value) {
        wrong.push(form(
            "a valid label must be an empty string or consist of alphanumeric characters, '-', '_' or '.', and must \
             start and end with an alphanumeric character",
            &format!("({QUALIFIED_FORM})?"),
            &["MyValue", "my_value", "12345"],
        ));
    }
    wrong
}

/// Checks the number of a port.
pub fn port_number(port: i64) -> Vec<String> {
    if (1..=65_535).contains(&port) { Vec::new() } else { vec![between(1, 65_535)] }
}

/// Checks the name of a port: an IANA service name, RFC 6335.
pub fn port_name(value: &str) -> Vec<String> {
    let mut wrong = too_long(value, PORT_NAME_MAX);
    let in_alphabet = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
    if value.is_empty() || !value.chars().all(in_alphabet) {
        wrong.push("must contain only alpha-numeric characters (a-z, 0-9), and hyphens (-)".to_owned());
    }
    if !value.contains(|c: char| c.is_ascii_lowercase()) {
        wrong.push("must contain at least one letter (a-z)".to_owned());
    }
    if value.contains("--") {
        wrong.push("must not contain consecutive hyphens".to_owned());
    }
    if value.starts_with('-') || value.ends_with('-') {
        wrong.push("must not begin or end with a hyphen".to_owned());
    }
    wrong
}

/// Checks an IP address.
pub fn ip(value: &str) -> Vec<String> {
    if value.parse::<IpAddr>().is_ok() {
        Vec::new()
    } else {
        vec!["must be a valid IP address, (e.g. 10.9.8.7 or 2001:db8::ffff)".to_owned()]
    }
}

/// Parses an IP network, such as `10.2.3.0/24`, as Go's `net.ParseCIDR` does. Keeps the bits after the prefix.
pub fn cidr(value: &str) -> Option<IpNet> {
    // Go accepts the length `024`, which `IpNet` does not parse, and refuses `+8`, which `u8` parses.
    let (address, length) = value.split_once('/').filter(|(_, length)| !length.starts_with('+'))?;
    IpNet::new(address.parse().ok()?, length.parse().ok()?).ok()
}

/// Checks the name of an environment variable. Since 1.34, all of printable ASCII except for `=` is allowed.
pub fn env_name(value: &str) -> Vec<String> {
    let good = !value.is_empty() && value.bytes().all(|b| (b' '..=b'~').contains(&b) && b != b'=');
    if good {
        Vec::new()
    } else {
        vec![form(
            "a valid environment variable name must consist only of printable ASCII characters other than '='",
            "[ -<>-~]+",
            &["my.env-name", "MY_ENV.NAME", "MyEnvName1"],
        )]
    }
}

/// Checks a key in the data of a ConfigMap or Secret.
pub fn config_key(value: &str) -> Vec<String> {
    let mut wrong = too_long(value, SUBDOMAIN_MAX);
    let in_alphabet = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'.' | b'_');
    if value.is_empty() || !value.bytes().all(in_alphabet) {
        wrong.push(form(
            "a valid config key must consist of alphanumeric characters, '-', '_' or '.'",
            "[-._a-zA-Z0-9]+",
            &["key.name", "KEY_NAME", "key-name"],
        ));
    }
    match value {
        "." => wrong.push("must not be '.'".to_owned()),
        ".." => wrong.push("must not be '..'".to_owned()),
        _ if value.starts_with("..") => wrong.push("must not start with '..'".to_owned()),
        _ => {}
    }
    wrong
}

/// Checks the name of an HTTP header.
pub fn http_header(value: &str) -> Vec<String> {
    if !value.is_empty() && value.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-') {
        Vec::new()
    } else {
        vec![form(
            "a valid HTTP header must consist of alphanumeric characters or '-'",
            "[-A-Za-z0-9]+",
            &["X-Header-Name"],
        )]
    }
}

/// Parses a percentage, such as `25%`.
pub fn percent(value: &str) -> Option<i64> {
    let digits = value.strip_suffix('%')?;
    let good = !digits.is_empty() && digits.bytes().all(|b| b.is_ascii_digit());
    good.then(|| digits.parse().unwrap_or(i64::MAX))
}

/// Returns the message for a string that is not a percentage.
pub fn percent_form() -> String {
    form("a valid percent string must be a numeric string followed by an ending '%'", "[0-9]+%", &["1%", "93%"])
}

/// Returns the message for a string that is not a wildcard name, such as `*.example.com`.
pub fn wildcard_form() -> String {
    form(
        "a wildcard DNS-1123 subdomain must start with '*.', followed by a valid DNS subdomain, which must consist of \
         lower case alphanumeric characters, '-' or '.' and end with an alphanumeric character",
        &format!("\\*\\.{LABEL_FORM}(\\.{LABEL_FORM})*"),
        &["*.example.com"],
    )
}

/// Returns the message for a number out of its range.
pub fn between(low: i64, high: i64) -> String {
    format!("must be between {low} and {high}, inclusive")
}

/// Returns the message for a string of more than `limit` bytes.
pub fn longer_than(limit: usize) -> String {
    format!("must be no more than {limit} characters")
}

fn too_long(value: &str, limit: usize) -> Vec<String> {
    if value.len() > limit { vec![longer_than(limit)] } else { Vec::new() }
}

fn is_label(value: &str) -> bool {
    let inner = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit();
    let bytes = value.as_bytes();
    let (Some(&first), Some(&last)) = (bytes.first(), bytes.last()) else { return false };
    inner(first) && inner(last) && bytes.iter().all(|&b| inner(b) || b == b'-')
}

fn is_subdomain(value: &str) -> bool {
    value.split('.').all(is_label)
}

fn is_qualified(value: &str) -> bool {
    let bytes = value.as_bytes();
    let (Some(first), Some(last)) = (bytes.first(), bytes.last()) else { return false };
    first.is_ascii_alphanumeric()
        && last.is_ascii_alphanumeric()
        && bytes.iter().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_' | b'.'))
}

/// Formats a message as `text (e.g. 'a',  or 'b', regex used for validation is 'form')`. The odd comma is upstream's.
fn form(text: &str, form: &str, examples: &[&str]) -> String {
    let examples: Vec<String> = examples.iter().map(|example| format!("'{example}', ")).collect();
    format!("{text} (e.g. {}regex used for validation is '{form}')", examples.join(" or "))
}

#[cfg(test)]
mod tests {
    use super::*;
    use expect_test::{Expect, expect};

    #[expect(clippy::needless_pass_by_value, reason = "expect![] makes a value")]
    fn check(wrong: Vec<String>, expected: Expect) {
        expected.assert_eq(&wrong.join("\n"));
    }

    #[test]
    fn dns_labels_are_distinguished_from_subdomains() {
        check(dns1123_label("web-1"), expect![""]);
        check(dns1123_label("a.b"), expect!["must not contain dots"]);
        check(
            dns1123_label("Web"),
            expect![
                "a lowercase RFC 1123 label must consist of lower case alphanumeric characters or '-', and must start and end with an alphanumeric character (e.g. 'my-name',  or '123-abc', regex used for validation is '[a-z0-9]([-a-z0-9]*[a-z0-9])?')"
            ],
        );
        check(dns1123_label(&"a".repeat(64)), expect!["must be no more than 63 characters"]);
        check(
            dns1123_subdomain("a..b"),
            expect![[
                r"a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, '-' or '.', and must start and end with an alphanumeric character (e.g. 'example.com', regex used for validation is '[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*')"
            ]],
        );
        assert!(!dns1035_label("1a").is_empty());
        assert!(dns1035_label("a1").is_empty());
        assert!(!dns1123_subdomain("").is_empty());
    }

    #[test]
    fn a_prefix_of_a_generated_name_may_end_with_a_dash() {
        assert!(as_prefix(dns1123_label, "web-", true).is_empty());
        assert!(!as_prefix(dns1123_label, "web-", false).is_empty());
        assert!(!as_prefix(dns1123_label, "-", true).is_empty());
    }

    #[test]
    fn label_keys_have_a_name_and_an_optional_prefix() {
        check(qualified_name("example.com/My_name.1"), expect![""]);
        check(qualified_name("/a"), expect!["prefix part must be non-empty"]);
        check(
            qualified_name("a/"),
            expect![[r"
                name part must be non-empty
                name part must consist of alphanumeric characters, '-', '_' or '.', and must start and end with an alphanumeric character (e.g. 'MyName',  or 'my.name',  or '123-abc', regex used for validation is '([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9]')"]],
        );
        assert_eq!(qualified_name("a/b/c").len(), 1);
        assert!(label_value("").is_empty());
        assert_eq!(label_value("-a").len(), 1);
    }

    #[test]
    fn ports_have_iana_names() {
        check(port_name("http-2"), expect![""]);
        check(
            port_name("8--0-"),
            expect![[r"
                must contain at least one letter (a-z)
                must not contain consecutive hyphens
                must not begin or end with a hyphen"]],
        );
        check(port_number(0), expect!["must be between 1 and 65535, inclusive"]);
    }

    #[test]
    fn addresses_and_networks_are_strict() {
        assert!(ip("10.0.0.1").is_empty() && ip("fd00::1").is_empty());
        assert!(!ip("10.0.0.01").is_empty() && !ip("10.0.0").is_empty());
        assert!(cidr("10.0.0.0/33").is_none() && cidr("10.0.0.0/+8").is_none() && cidr("10.0.0.0/24").is_some());
        assert!(cidr("010.0.0.0/8").is_none() && cidr("10.0.0.0/024") == cidr("10.0.0.0/24"));
    }

    #[test]
    fn data_keys_cannot_be_paths() {
        check(config_key("a..b"), expect![""]);
        check(config_key(".."), expect!["must not be '..'"]);
        check(config_key("..a"), expect!["must not start with '..'"]);
        assert_eq!(config_key("a/b").len(), 1);
        assert!(env_name("a b").is_empty() && !env_name("a=b").is_empty());
        assert_eq!(percent("25%"), Some(25));
        assert_eq!(percent("%"), None);
    }
}
