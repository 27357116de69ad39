//! Kubernetes' named formats, such as `format.dns1123Label().validate(name)`.

use api::go::url::Url;
use api::names;
use base64::Engine;
use base64::engine::{GeneralPurpose, GeneralPurposeConfig};

use super::{Args, Function, time};
use crate::cost::Cost::{Unit, Validate};
use crate::meter::Outcome;
use crate::value::{Foreign, Value, no_overload};

#[derive(Debug)]
pub(crate) struct NamedFormat {
    name: &'static str,
    /// The length of upstream's pattern, by which a validation is charged.
    pub pattern_size: u64,
    problems: fn(&str) -> Vec<String>,
}

impl PartialEq for NamedFormat {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name
    }
}

/// Declares the formats, and for each the function that returns it.
macro_rules! formats {
    ($(($name:literal, $pattern_size:literal, $problems:expr),)*) => {
        const FORMATS: &[NamedFormat] =
            &[$(NamedFormat { name: $name, pattern_size: $pattern_size, problems: $problems }),*];

        pub(super) const FUNCTIONS: &[Function] = &[
            $(Function(concat!("format.", $name, "() Format"), Unit, |_| named($name).ok_or_else(no_overload)),)*
            Function("format.named(string) ?Format", Unit, |a| Value::optional(named(a.text(0)?))),
            Function("Format:validate(string) ?[string]", Validate, validate),
        ];
    };
}

formats! {
    ("dns1123Label", 30, names::dns1123_label),
    ("dns1123Subdomain", 60, names::dns1123_subdomain),
    ("dns1035Label", 30, names::dns1035_label),
    ("qualifiedName", 60, names::qualified_name),
    ("dns1123LabelPrefix", 30, |text| names::as_prefix(names::dns1123_label, text, true)),
    ("dns1123SubdomainPrefix", 60, |text| names::as_prefix(names::dns1123_subdomain, text, true)),
    ("dns1035LabelPrefix", 30, |text| names::as_prefix(names::dns1035_label, text, true)),
    ("labelValue", 40, names::label_value),
    ("uri", 1103, |text| Url::parse_request(text).err().into_iter().collect()),
    ("uuid", 70, |text| unless(is_uuid(text), "does not match the UUID format")),
    ("byte", 84, |text| unless(is_base64(text), "invalid base64")),
    ("date", 71, |text| unless(time::parse_date(text).is_some(), "invalid date")),
    ("datetime", 71, |text| unless(time::parse_timestamp(&text.to_ascii_uppercase()).is_some(), "invalid datetime")),
}

fn named(name: &str) -> Option<Value<'static>> {
    FORMATS.iter().find(|format| format.name == name).map(|format| Foreign::Format(format).into())
}

fn validate<'a>(args: &Args<'_, 'a>) -> Outcome<Value<'a>> {
    let Foreign::Format(format) = args.foreign(0)? else { return Err(no_overload()) };
    let problems = (format.problems)(args.text(1)?);
    Value::optional((!problems.is_empty()).then(|| args.strings(&mut problems.iter().map(String::as_str))).transpose()?)
}

fn unless(is_valid: bool, problem: &str) -> Vec<String> {
    if is_valid { Vec::new() } else { vec![problem.to_owned()] }
}

/// Each of the hyphens may be left out.
fn is_uuid(text: &str) -> bool {
    let rest = [8, 4, 4, 4, 12].into_iter().try_fold(text, |rest, count| {
        let (digits, rest) = rest.strip_prefix('-').unwrap_or(rest).split_at_checked(count)?;
        digits.bytes().all(|c| c.is_ascii_hexdigit()).then_some(rest)
    });
    !text.starts_with('-') && rest == Some("")
}

fn is_base64(text: &str) -> bool {
    let config = GeneralPurposeConfig::new().with_decode_allow_trailing_bits(true);
    !text.is_empty() && GeneralPurpose::new(&base64::alphabet::STANDARD, config).decode(text).is_ok()
}
