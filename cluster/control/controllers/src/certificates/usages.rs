//! Kubernetes' names for key usages, and their encoding in certificates.

/// Key usages as they are encoded in certificates.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Usages {
    pub(super) key_usage: u16,
    pub(super) purposes: Vec<&'static str>,
}

/// Usages and their bits, from the highest one on; RFC 5280, section 4.2.1.3.
const BITS: [(&str, u16); 10] = [
    ("digital signature", 0x8000),
    ("signing", 0x8000),
    ("content commitment", 0x4000),
    ("key encipherment", 0x2000),
    ("data encipherment", 0x1000),
    ("key agreement", 0x0800),
    ("cert sign", 0x0400),
    ("crl sign", 0x0200),
    ("encipher only", 0x0100),
    ("decipher only", 0x0080),
];

/// Extended usages and their object identifiers, in the order in which upstream lists them.
const PURPOSES: [(&str, &str); 13] = [
    ("any", "2.5.29.37.0"),
    ("server auth", "1.3.6.1.5.5.7.3.1"),
    ("client auth", "1.3.6.1.5.5.7.3.2"),
    ("code signing", "1.3.6.1.5.5.7.3.3"),
    ("email protection", EMAIL),
    ("s/mime", EMAIL),
    ("ipsec end system", "1.3.6.1.5.5.7.3.5"),
    ("ipsec tunnel", "1.3.6.1.5.5.7.3.6"),
    ("ipsec user", "1.3.6.1.5.5.7.3.7"),
    ("timestamping", "1.3.6.1.5.5.7.3.8"),
    ("ocsp signing", "1.3.6.1.5.5.7.3.9"),
    ("microsoft sgc", "1.3.6.1.4.1.311.10.3.3"),
    ("netscape sgc", "2.16.840.1.113730.4.1"),
];

const EMAIL: &str = "1.3.6.1.5.5.7.3.4";

/// Reads the usages of a request.
///
/// # Errors
/// Upstream's message if one is unknown.
pub(super) fn read_usages(names: &[String]) -> Result<Usages, String> {
    let is_known = |name: &str| BITS.iter().any(|it| it.0 == name) || PURPOSES.iter().any(|it| it.0 == name);
    let unknown: Vec<String> = names.iter().filter(|name| !is_known(name)).map(|name| format!("{name:?}")).collect();
    if !unknown.is_empty() {
        return Err(format!("unrecognized usage values: [{}]", unknown.join(" ")));
    }
    let asked = |name: &str| names.iter().any(|asked| asked == name);
    let key_usage = BITS.iter().filter(|(name, _)| asked(name)).fold(0, |bits, (_, bit)| bits | bit);
    let mut purposes: Vec<&str> = PURPOSES.iter().filter(|(name, _)| asked(name)).map(|(_, id)| *id).collect();
    purposes.dedup();
    Ok(Usages { key_usage, purposes })
}
