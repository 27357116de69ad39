//! The formats of strings that Kubernetes validates. They are as lax as upstream's: a value that it accepts is valid.

use api::go::url::Url;
use api::names;
use std::net::Ipv6Addr;

/// A function that returns whether a string has a format.
pub(crate) type Check = fn(&str) -> bool;

/// Returns the check for a format, or `None` if it is unknown. Dashes in its name do not matter.
pub(crate) fn find(format: &str) -> Option<Check> {
    Some(match format.replace('-', "").as_str() {
        "bsonobjectid" => |text| text.len() == 24 && is_hex(text),
        "byte" => is_base64,
        "cidr" => is_cidr,
        "creditcard" => is_credit_card,
        "date" => is_date,
        "datetime" => is_date_time,
        "duration" => is_duration,
        "email" => is_email,
        "hexcolor" => |text| {
            let digits = text.strip_prefix('#').unwrap_or(text);
            matches!(digits.len(), 3 | 6) && is_hex(digits)
        },
        "hostname" => is_hostname,
        "ipv4" => |text| text.contains('.') && (is_ipv4(text) || is_ipv6(text)),
        "ipv6" => is_ipv6,
        "isbn" => |text| is_isbn10(text) || is_isbn13(text),
        "isbn10" => is_isbn10,
        "isbn13" => is_isbn13,
        "k8slongname" => |text| names::dns1123_subdomain(text).is_empty(),
        "k8sshortname" => |text| names::dns1123_label(text).is_empty(),
        "mac" => is_mac,
        "password" => |_| true,
        "rgbcolor" => is_rgb_color,
        "ssn" => |text| matches_template(&text.replace(' ', "-"), "000-00-0000"),
        "uri" => |text| Url::parse_request(text).is_ok(),
        "uuid" => |text| uuid_version(text).is_some(),
        "uuid3" => |text| matches!(uuid_version(text), Some((b'3', _))),
        "uuid4" => |text| uuid_version(text) == Some((b'4', true)),
        "uuid5" => |text| uuid_version(text) == Some((b'5', true)),
        _ => return None,
    })
}

fn is_hex(text: &str) -> bool {
    text.bytes().all(|c| c.is_ascii_hexdigit())
}

fn is_digits(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|c| c.is_ascii_digit())
}

/// Returns whether a string matches a template in which `0` matches any digit.
fn matches_template(text: &str, form: &str) -> bool {
    let same = |(c, form): (u8, u8)| if form == b'0' { c.is_ascii_digit() } else { c == form };
    text.len() == form.len() && text.bytes().zip(form.bytes()).all(same)
}

fn is_at_most(digits: &str, limit: u32) -> bool {
    is_digits(digits) && digits.parse::<u32>().is_ok_and(|number| number <= limit)
}

fn is_base64(text: &str) -> bool {
    let data = text.trim_end_matches('=');
    let in_alphabet = |c: u8| c.is_ascii_alphanumeric() || c == b'+' || c == b'/';
    !text.is_empty() && text.len().is_multiple_of(4) && text.len() - data.len() <= 2 && data.bytes().all(in_alphabet)
}

/// Leading zeros are allowed.
fn is_ipv4(text: &str) -> bool {
    text.split('.').count() == 4 && text.split('.').all(|part| is_at_most(part, 255))
}

fn is_ipv6(text: &str) -> bool {
    text.parse::<Ipv6Addr>().is_ok()
}

fn is_cidr(text: &str) -> bool {
    let Some((address, bits)) = text.split_once('/') else { return false };
    is_ipv4(address) && is_at_most(bits, 32) || is_ipv6(address) && is_at_most(bits, 128)
}

fn is_mac(text: &str) -> bool {
    [(':', 2), ('-', 2), ('.', 4)].into_iter().any(|(separator, digits)| {
        text.split(separator).all(|group| group.len() == digits && is_hex(group))
            && matches!(text.split(separator).count() * digits / 2, 6 | 8 | 20)
    })
}

/// Returns the digit for the version of a UUID, and whether its variant is that of RFC 4122. Dashes are optional.
fn uuid_version(text: &str) -> Option<(u8, bool)> {
    let mut rest = text;
    let mut first_digits = [0; 5];
    for (i, length) in [8, 4, 4, 4, 12].into_iter().enumerate() {
        let group;
        (group, rest) = rest.strip_prefix('-').filter(|_| i > 0).unwrap_or(rest).split_at_checked(length)?;
        first_digits[i] = group.bytes().next().filter(|_| is_hex(group))?;
    }
    rest.is_empty().then(|| (first_digits[2], b"89abAB".contains(&first_digits[3])))
}

fn is_date(text: &str) -> bool {
    matches_template(text, "0000-00-00") && text.parse::<api::k8s_openapi::jiff::civil::Date>().is_ok()
}

fn is_date_time(text: &str) -> bool {
    let text = text.to_ascii_lowercase();
    let mut parts = text.split('t');
    let (Some(date), Some(time)) = (parts.next(), parts.next()) else { return false };
    let offset = || time.split_at_checked(time.len().checked_sub(6)?);
    let offset = || {
        offset()
            .filter(|(_, zone)| matches_template(zone, "+00:00") || matches_template(zone, "-00:00"))
            .map(|(time, _)| time)
    };
    let Some((clock, fraction)) = time.strip_suffix('z').or_else(offset).and_then(|time| time.split_at_checked(8))
    else {
        return false;
    };
    // Any character may precede the fraction.
    let mut fraction = fraction.chars();
    is_date(date)
        && matches_template(clock, "00:00:00")
        && clock.split(':').zip([23, 59, 59]).all(|(digits, limit)| is_at_most(digits, limit))
        && (fraction.next().is_none() || is_digits(fraction.as_str()))
}

/// Accepts Go's durations, and any text in which a number is followed by a unit, such as `in 3 days`.
fn is_duration(text: &str) -> bool {
    const SHORT: [&str; 11] = ["ns", "us", "µs", "μs", "ms", "s", "m", "h", "hr", "d", "w"];
    const LONG: [&str; 8] = ["nano", "micro", "milli", "sec", "min", "hour", "day", "week"];
    let is_unit = |after_number: &str| {
        let word = after_number.strip_prefix('.').unwrap_or(after_number).trim_start();
        let word = word.split(|c: char| !c.is_alphabetic()).next().unwrap_or_default().to_lowercase();
        SHORT.contains(&word.as_str()) || word == "wk" || LONG.iter().any(|unit| word.starts_with(unit))
    };
    matches!(text, "0" | "+0" | "-0") || text.split(|c: char| c.is_ascii_digit()).skip(1).any(is_unit)
}

/// Accepts `local@domain`, also in angle brackets after a name or before a comment.
fn is_email(text: &str) -> bool {
    let text = text.trim_matches([' ', '\t']);
    let text = text.strip_suffix(')').and_then(|text| text.split_once('(')).map_or(text, |(text, _)| text.trim_end());
    let address = text.strip_suffix('>').and_then(|text| text.rsplit_once('<')).map_or(text, |(_, address)| address);
    let Some((local, domain)) = address.rsplit_once('@') else { return false };
    let in_atom = |c: char| !c.is_ascii() || c.is_ascii_graphic() && !"()<>[]:;@\\,\"".contains(c);
    let is_atoms = |text: &str| text.split('.').all(|atom| !atom.is_empty() && atom.chars().all(in_atom));
    let is_quoted = local.len() > 2 && local.starts_with('"') && local.ends_with('"');
    let literal = domain.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
    (is_atoms(local) || is_quoted) && (is_atoms(domain) || literal.is_some_and(|ip| is_ipv4(ip) || is_ipv6(ip)))
}

/// A name without dots may have a dash only as its second character. The last label of any other has only letters.
fn is_hostname(text: &str) -> bool {
    let plain = |c: char| c.is_alphanumeric() || "$+<=>^`|~".contains(c) || !c.is_ascii() && !c.is_whitespace();
    if text.len() > 255 || text.split('.').any(|label| label.is_empty() || label.len() > 63) {
        return false;
    }
    let Some((labels, last)) = text.rsplit_once('.') else {
        return text.chars().enumerate().all(|(i, c)| plain(c) || i == 1 && c == '-');
    };
    let is_label = |label: &str| label.trim_matches('-') == label && label.chars().all(|c| plain(c) || c == '-');
    labels.split('.').all(is_label) && last.chars().count() >= 2 && last.chars().all(char::is_alphabetic)
}

/// Returns the digits of an ISBN, with 10 for a final `X`.
fn isbn_digits(text: &str) -> Option<Vec<u32>> {
    let mut chars = text.chars().filter(|c| *c != '-' && !c.is_ascii_whitespace());
    let last = chars.next_back().map(|c| if c == 'X' { Some(10) } else { c.to_digit(10) });
    chars.map(|c| c.to_digit(10)).chain(last).collect()
}

fn is_isbn10(text: &str) -> bool {
    let checksum = |digits: &[u32]| digits.iter().zip(1..).map(|(digit, weight)| digit * weight).sum::<u32>();
    isbn_digits(text).is_some_and(|digits| digits.len() == 10 && checksum(&digits).is_multiple_of(11))
}

fn is_isbn13(text: &str) -> bool {
    let checksum = |digits: &[u32]| digits.iter().zip([1, 3].iter().cycle()).map(|(a, b)| a * b).sum::<u32>();
    isbn_digits(text)
        .is_some_and(|digits| digits.len() == 13 && digits[12] < 10 && checksum(&digits).is_multiple_of(10))
}

fn is_credit_card(text: &str) -> bool {
    let number: String = text.chars().filter(char::is_ascii_digit).collect();
    let prefixes: &[&str] = match number.len() {
        13 => &["4"],
        14 => &["300", "301", "302", "303", "304", "305", "36", "38"],
        15 => &["34", "37", "2131", "1800"],
        16 => &["4", "51", "52", "53", "54", "55", "6011", "65", "35"],
        _ => return false,
    };
    let weighted = number.bytes().rev().zip([1, 2].iter().cycle()).map(|(c, weight)| u32::from(c - b'0') * weight);
    let luhn: u32 = weighted.map(|product| product / 10 + product % 10).sum();
    prefixes.iter().any(|prefix| number.starts_with(prefix)) && luhn.is_multiple_of(10)
}

fn is_rgb_color(text: &str) -> bool {
    let Some(parts) = text.strip_prefix("rgb(").and_then(|rest| rest.strip_suffix(')')) else { return false };
    let is_byte = |part: &str| is_at_most(part, 255) && (part == "0" || !part.starts_with('0'));
    parts.split(',').count() == 3 && parts.split(',').map(str::trim_ascii).all(is_byte)
}
