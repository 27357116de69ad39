//! Names that are the same in every run: `*` replaces generated parts, and placeholders replace times, UIDs and the
//! addresses that the cluster assigns.

use serde_json::Value;
use std::collections::BTreeMap;
use std::net::Ipv4Addr;

/// Prefix of the names of a trial's nodes and zones.
pub const NODE_PREFIX: &str = "hollow-node-";

/// Range of a trial's cluster IPs. It is reserved for documentation (RFC 5737), so no real Service has one of them.
pub const SERVICE_CIDR: &str = "192.0.2.0/24";

/// Maximum length of a chain of owners. The Pod of a ReplicaSet of a Deployment of a custom object has three.
const MAX_OWNERS: u32 = 8;

/// Length of the suffix that the API server adds to `generateName`.
const SUFFIX_LENGTH: usize = 5;

/// Prefix of the token volume that the API server adds to every pod.
const TOKEN_VOLUME: &str = "kube-api-access-";

/// Returns an object's name in reports: `Service default/a` or `Namespace team`.
pub fn title(kind: &str, namespace: &str, name: &str) -> String {
    if namespace.is_empty() { format!("{kind} {name}") } else { format!("{kind} {namespace}/{name}") }
}

/// Returns a string field of an object's metadata, or an empty string.
pub fn metadata<'a>(object: &'a Value, field: &str) -> &'a str {
    object["metadata"][field].as_str().unwrap_or_default()
}

/// Returns the reference to an object's controller, or null.
pub fn controller(object: &Value) -> &Value {
    let mut owners = object["metadata"]["ownerReferences"].as_array().into_iter().flatten();
    owners.find(|owner| owner["controller"] == true).unwrap_or(&Value::Null)
}

/// The objects of a cluster by UID, from which stable names follow.
pub struct Names<'a> {
    by_uid: BTreeMap<&'a str, &'a Value>,
    /// The stable names that differ from the real ones.
    generated: BTreeMap<&'a str, String>,
}

impl<'a> Names<'a> {
    /// Indexes objects.
    pub fn new(objects: impl IntoIterator<Item = &'a Value>) -> Self {
        let by_uid = objects.into_iter().map(|object| (metadata(object, "uid"), object)).collect();
        let mut names = Self { by_uid, generated: BTreeMap::new() };
        let pairs = names.by_uid.values().map(|&object| (metadata(object, "name"), names.stable(object, MAX_OWNERS)));
        names.generated = pairs.filter(|(name, stable)| name != stable).collect();
        names
    }

    /// Returns the stable [`title`] of an object, which may have only a `generateName` yet.
    pub fn title(&self, object: &Value) -> String {
        let kind = object["kind"].as_str().unwrap_or_default();
        self.mask(&title(kind, metadata(object, "namespace"), &self.stable(object, MAX_OWNERS)))
    }

    fn stable(&self, object: &Value, owners_left: u32) -> String {
        let name = metadata(object, "name");
        let prefix = metadata(object, "generateName");
        let reference = controller(object);
        let is_generated =
            !prefix.is_empty() && (name.is_empty() || name.len() == prefix.len().min(58) + SUFFIX_LENGTH);
        let own = match reference["kind"].as_str() {
            Some("Deployment" | "CronJob") => format!("{}-*", reference["name"].as_str().unwrap_or_default()),
            Some("StatefulSet") => name.to_owned(),
            _ if is_generated => format!("{prefix}*"),
            _ => name.to_owned(),
        };
        let owner = reference["uid"].as_str().and_then(|uid| self.by_uid.get(uid)).filter(|_| owners_left > 0);
        match owner.and_then(|owner| Some((owner, own.strip_prefix(metadata(owner, "name"))?))) {
            Some((owner, rest)) => self.stable(owner, owners_left - 1) + rest,
            None => own,
        }
    }

    /// Replaces the parts of a text that differ from run to run.
    pub fn mask(&self, text: &str) -> String {
        let mut masked = String::with_capacity(text.len());
        let mut rest = text;
        let mut previous = ' ';
        while let Some(next) = rest.chars().next() {
            let found = if previous.is_ascii_alphanumeric() { None } else { self.placeholder(rest, previous) };
            let length = found.map_or(next.len_utf8(), |(length, _)| length);
            masked.push_str(found.map_or(&rest[..length], |(_, placeholder)| placeholder));
            rest = &rest[length..];
            previous = next;
        }
        masked
    }

    /// Returns the length and the replacement of the varying part with which `text` begins.
    fn placeholder(&self, text: &str, previous: char) -> Option<(usize, &str)> {
        const UID: &str = "xxxxxxxx-xxxx-xxxx-xxxx-xxxxxxxxxxxx";
        const TIME: &str = "0000-00-00T00:00:00";
        if has_shape(text, UID) {
            return Some((UID.len(), "<uid>"));
        }
        if has_shape(text, TIME) {
            let zone = prefix(&text[TIME.len()..], |c| c.is_ascii_digit() || ".:+-Z".contains(c));
            return Some((TIME.len() + zone.len(), "<time>"));
        }
        if matches!(previous, '-' | '.') {
            return None;
        }
        let address = prefix(text, |c| c.is_ascii_digit() || c == '.').trim_end_matches('.');
        if let Ok([127, 1..=255, ..] | [192, 0, 2, _]) = address.parse().map(|ip: Ipv4Addr| ip.octets()) {
            return Some((address.len(), "<address>"));
        }
        let word = prefix(text, |c| c.is_ascii_alphanumeric() || c == '-');
        if word.starts_with(NODE_PREFIX) {
            Some((word.len(), "<node>"))
        } else if word.starts_with(TOKEN_VOLUME) {
            Some((word.len(), "kube-api-access-*"))
        } else {
            self.generated.get(word).filter(|_| !word.is_empty()).map(|stable| (word.len(), stable.as_str()))
        }
    }
}

fn prefix(text: &str, accepts: impl Fn(char) -> bool) -> &str {
    &text[..text.find(|c| !accepts(c)).unwrap_or(text.len())]
}

fn has_shape(text: &str, shape: &str) -> bool {
    text.len() >= shape.len()
        && text.bytes().zip(shape.bytes()).all(|(byte, wanted)| match wanted {
            b'x' => byte.is_ascii_hexdigit(),
            b'0' => byte.is_ascii_digit(),
            b'T' => matches!(byte, b'T' | b' '),
            _ => byte == wanted,
        })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn object(kind: &str, name: &str, prefix: &str, owner: (&str, &str)) -> Value {
        let owners = json!([{"controller": true, "kind": owner.0, "name": owner.1, "uid": owner.1}]);
        let metadata = json!({"name": name, "generateName": prefix, "uid": name, "ownerReferences": owners});
        json!({"kind": kind, "metadata": metadata})
    }

    #[test]
    fn only_generated_parts_of_names_are_replaced() {
        let objects = [
            object("Deployment", "web-x7k2p", "web-", ("Boat", "web")),
            object("ReplicaSet", "web-x7k2p-5d9f", "", ("Deployment", "web-x7k2p")),
            object("Pod", "web-x7k2p-5d9f-abcde", "web-x7k2p-5d9f-", ("ReplicaSet", "web-x7k2p-5d9f")),
            object("Pod", "db-0", "db-", ("StatefulSet", "db")),
            object("ConfigMap", "web-config", "", ("Boat", "web")),
        ];
        let names = Names::new(&objects);
        assert_eq!(
            objects.each_ref().map(|object| names.title(object)),
            ["Deployment web-*", "ReplicaSet web-*-*", "Pod web-*-*-*", "Pod db-0", "ConfigMap web-config"]
        );
        assert_eq!(names.title(&object("Secret", "", "key-", ("Boat", "web"))), "Secret key-*");
        assert_eq!(
            names.mask("waiting for \"web-x7k2p\", not my-web-x7k2p"),
            "waiting for \"web-*\", not my-web-x7k2p"
        );
    }

    #[test]
    fn values_that_the_cluster_chooses_become_placeholders() {
        let mask = |text| Names::new([]).mask(text);
        assert_eq!(mask("pvc-0b1f6a52-7c1d-4e0a-9a55-3f2d8c9e7b10"), "pvc-<uid>");
        assert_eq!(mask("né 2026-03-01T10:00:07.25+01:00, on hollow-node-2"), "né <time>, on <node>");
        assert_eq!(mask("127.9.0.4:80 192.0.2.7. 127.0.0.1 10.0.0.1"), "<address>:80 <address>. 127.0.0.1 10.0.0.1");
        assert_eq!(mask("kube-api-access-9xk2p"), "kube-api-access-*");
    }
}
