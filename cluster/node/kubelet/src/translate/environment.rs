//! The environment of a container: values, the downward API, ConfigMaps, Secrets, files and Services.
//!
//! Variables come in this order: those of `envFrom`, those of `env`, those of Services. A later one replaces an earlier
//! one of the same name, except that those of Services replace nothing.

use super::downward::{self, Addresses};
use super::{env_file, services};
use crate::config::AgentConfig;
use api::ObjectExt;
use api::core::v1::{ConfigMap, Container, EnvVarSource, FileKeySelector, Pod, Secret, Service};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The sources of a container's environment.
#[derive(Clone, Debug, Default)]
pub(crate) struct Sources {
    /// ConfigMaps by name: those that the container refers to and that exist.
    pub(crate) config_maps: BTreeMap<String, ConfigMap>,
    /// Secrets by name: those that the container refers to and that exist.
    pub(crate) secrets: BTreeMap<String, Secret>,
    /// The files that the container refers to and that exist, by volume and path; `None` on a node without files.
    pub(crate) files: Option<BTreeMap<(String, String), String>>,
    /// All known Services, of any namespace.
    pub(crate) services: Vec<Arc<Service>>,
}

/// Returns the names of the ConfigMaps and of the Secrets that a container's environment refers to.
pub(crate) fn references(container: &Container) -> (BTreeSet<&str>, BTreeSet<&str>) {
    let (mut config_maps, mut secrets) = (BTreeSet::new(), BTreeSet::new());
    for source in container.env_from.iter().flatten() {
        config_maps.extend(source.config_map_ref.as_ref().map(|it| it.name.as_str()));
        secrets.extend(source.secret_ref.as_ref().map(|it| it.name.as_str()));
    }
    for source in container.env.iter().flatten().filter_map(|variable| variable.value_from.as_ref()) {
        config_maps.extend(source.config_map_key_ref.as_ref().map(|it| it.name.as_str()));
        secrets.extend(source.secret_key_ref.as_ref().map(|it| it.name.as_str()));
    }
    (config_maps, secrets)
}

/// Returns a container's environment, in order.
///
/// # Errors
/// The missing object or the invalid variable, with Kubernetes' wording.
pub(crate) fn environment(
    pod: &Pod,
    container: &Container,
    sources: &Sources,
    addresses: Addresses,
    node: &AgentConfig,
) -> Result<Vec<(String, String)>, String> {
    let services = services::variables(pod, sources.services.iter().map(|service| &**service), &node.containers);
    let mut known = Variables::default();
    for source in container.env_from.iter().flatten() {
        let prefix = source.prefix.as_deref().unwrap_or_default();
        if let Some(reference) = &source.config_map_ref {
            let found = sources.config_map(&reference.name, reference.optional)?;
            for (key, value) in found.iter().flat_map(|map| map.data.iter().flatten()) {
                known.put(format!("{prefix}{key}"), value.clone());
            }
        } else if let Some(reference) = &source.secret_ref {
            let found = sources.secret(&reference.name, reference.optional)?;
            for (key, value) in found.iter().flat_map(|secret| secret.data.iter().flatten()) {
                known.put(format!("{prefix}{key}"), text(&reference.name, key, &value.0)?);
            }
        }
    }
    for variable in container.env.iter().flatten() {
        let value = match (variable.value.as_deref().unwrap_or_default(), &variable.value_from) {
            ("", Some(source)) => match resolve(pod, container, source, sources, addresses, node)? {
                Some(value) => value,
                None => continue,
            },
            (value, _) => expand(value, |name| known.get(name).or_else(|| services.get(name).map(String::as_str))),
        };
        known.put(variable.name.clone(), value);
    }
    for (name, value) in services {
        if known.get(&name).is_none() {
            known.put(name, value);
        }
    }
    Ok(known.0)
}

/// Variables in the order in which their names first appeared.
#[derive(Default)]
struct Variables(Vec<(String, String)>);

impl Variables {
    fn get(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(known, _)| known == name).map(|(_, value)| value.as_str())
    }

    fn put(&mut self, name: String, value: String) {
        match self.0.iter_mut().find(|(known, _)| *known == name) {
            Some((_, known)) => *known = value,
            None => self.0.push((name, value)),
        }
    }
}

impl Sources {
    fn config_map(&self, name: &str, optional: Option<bool>) -> Result<Option<&ConfigMap>, String> {
        let found = self.config_maps.get(name);
        required(found, optional, || format!("configmap \"{name}\" not found"))
    }

    fn secret(&self, name: &str, optional: Option<bool>) -> Result<Option<&Secret>, String> {
        let found = self.secrets.get(name);
        required(found, optional, || format!("secret \"{name}\" not found"))
    }
}

fn required<T>(found: Option<T>, optional: Option<bool>, why: impl Fn() -> String) -> Result<Option<T>, String> {
    if found.is_none() && optional != Some(true) { Err(why()) } else { Ok(found) }
}

/// Returns the value of a variable that has a source; `None` if the value is optional and missing.
fn resolve(
    pod: &Pod,
    container: &Container,
    source: &EnvVarSource,
    sources: &Sources,
    addresses: Addresses,
    node: &AgentConfig,
) -> Result<Option<String>, String> {
    if let Some(field) = &source.field_ref {
        return downward::field(pod, &field.field_path, addresses).map(Some);
    }
    if let Some(selector) = &source.resource_field_ref {
        return downward::resource(pod, container, selector, node.limits()).map(Some);
    }
    if let Some(key) = &source.config_map_key_ref {
        let map = sources.config_map(&key.name, key.optional)?;
        let value = map.and_then(|map| map.data.as_ref()?.get(&key.key).cloned());
        let why = || format!("couldn't find key {} in ConfigMap {}/{}", key.key, pod.namespace(), key.name);
        return required(value, key.optional, why);
    }
    if let Some(key) = &source.secret_key_ref {
        let secret = sources.secret(&key.name, key.optional)?;
        let value = secret.and_then(|secret| secret.data.as_ref()?.get(&key.key));
        let why = || format!("couldn't find key {} in Secret {}/{}", key.key, pod.namespace(), key.name);
        return required(value, key.optional, why)?.map(|value| text(&key.name, &key.key, &value.0)).transpose();
    }
    if let (Some(FileKeySelector { volume_name, path, key, optional }), Some(files)) =
        (&source.file_key_ref, &sources.files)
    {
        let file = format!("file {path:?} of volume {volume_name:?}");
        let text =
            required(files.get(&(volume_name.clone(), path.clone())), *optional, || format!("{file} not found"))?;
        let value = env_file::find(text.map_or("", String::as_str), key).map_err(|why| format!("{file}: {why}"))?;
        return required(value, *optional, || format!("environment variable key {key:?} not found in {file}"));
    }
    Ok(None)
}

/// Returns a value of a Secret as text. Variables are text, so values that are not UTF-8 are refused, not changed.
fn text(secret: &str, key: &str, value: &[u8]) -> Result<String, String> {
    let text = std::str::from_utf8(value).map(str::to_owned);
    text.map_err(|_| format!("key {key} of secret \"{secret}\" is not UTF-8 and cannot be an environment variable"))
}

/// Replaces each `$(NAME)` by its value. `$$` stands for a dollar sign; unknown names stay as they are.
pub(crate) fn expand<'a>(text: &str, value: impl Fn(&str) -> Option<&'a str>) -> String {
    let mut expanded = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(at) = rest.find('$') {
        expanded.push_str(&rest[..at]);
        let after = &rest[at + 1..];
        if let Some(more) = after.strip_prefix('$') {
            expanded.push('$');
            rest = more;
        } else if let Some((name, more)) = after.strip_prefix('(').and_then(|inner| inner.split_once(')')) {
            match value(name) {
                Some(value) => expanded.push_str(value),
                None => expanded.extend(["$(", name, ")"]),
            }
            rest = more;
        } else {
            expanded.push('$');
            rest = after;
        }
    }
    expanded.push_str(rest);
    expanded
}

#[cfg(test)]
mod tests {
    use super::*;
    use api::core::v1::{
        ConfigMapEnvSource, ConfigMapKeySelector, EnvFromSource, EnvVar, ObjectFieldSelector, SecretEnvSource,
        SecretKeySelector,
    };
    use api::{ByteString, ObjectMeta};
    use expect_test::{Expect, expect};

    #[test]
    fn variables_expand_as_upstream() {
        let value = |name: &str| (name == "A").then_some("1");
        assert_eq!(expand("x$(A)y $(B) $$(A) $ $A $(A", value), "x1y $(B) $(A) $ $A $(A");
    }

    /// Returns a source: `m.key` for a key of the ConfigMap `m`, `s.key` for one of the Secret `s`, else a field. A `?`
    /// at the end makes it optional.
    fn source(text: &str) -> EnvVarSource {
        let optional = text.ends_with('?').then_some(true);
        let text = text.trim_end_matches('?');
        let mut source = EnvVarSource::default();
        if let Some(("m", key)) = text.split_once('.') {
            let (name, key) = ("m".to_owned(), key.to_owned());
            source.config_map_key_ref = Some(ConfigMapKeySelector { name, key, optional });
        } else if let Some(("s", key)) = text.split_once('.') {
            let (name, key) = ("s".to_owned(), key.to_owned());
            source.secret_key_ref = Some(SecretKeySelector { name, key, optional });
        } else {
            source.field_ref = Some(ObjectFieldSelector { field_path: text.to_owned(), api_version: None });
        }
        source
    }

    /// Checks the environment of a container, given as words: `NAME=VALUE`, `NAME<SOURCE`, or `*PREFIX.m` and
    /// `*PREFIX.s` for everything in a source. The ConfigMap `m` has a and B. The Secret `s` has c and, with the word
    /// `+bin`, the binary value `bin`.
    fn check(words: &str, expect: Expect) {
        let mut container = Container::default();
        let mut data = BTreeMap::from([("c".to_owned(), ByteString(b"3".to_vec()))]);
        for word in words.split_whitespace() {
            if word == "+bin" {
                data.insert("bin".to_owned(), ByteString(vec![0xff]));
            } else if let Some((prefix, name)) = word.strip_prefix('*').and_then(|rest| rest.split_once('.')) {
                let (optional, name) = (name.ends_with('?').then_some(true), name.trim_end_matches('?').to_owned());
                let mut source = EnvFromSource { prefix: Some(prefix.to_owned()), ..EnvFromSource::default() };
                if name == "s" {
                    source.secret_ref = Some(SecretEnvSource { name, optional });
                } else {
                    source.config_map_ref = Some(ConfigMapEnvSource { name, optional });
                }
                container.env_from.get_or_insert_default().push(source);
            } else {
                let (name, value, from) = match (word.split_once('='), word.split_once('<')) {
                    (Some((name, value)), _) => (name, Some(value.to_owned()), None),
                    (None, Some((name, from))) => (name, None, Some(source(from))),
                    (None, None) => (word, None, None),
                };
                let variable = EnvVar { name: name.to_owned(), value, value_from: from };
                container.env.get_or_insert_default().push(variable);
            }
        }
        let map = [("a", "1"), ("B", "2")].map(|(key, value)| (key.to_owned(), value.to_owned()));
        let sources = Sources {
            config_maps: [("m".to_owned(), ConfigMap { data: Some(map.into()), ..ConfigMap::default() })].into(),
            secrets: [("s".to_owned(), Secret { data: Some(data), ..Secret::default() })].into(),
            ..Sources::default()
        };
        let metadata =
            ObjectMeta { name: Some("p".to_owned()), namespace: Some("d".to_owned()), ..ObjectMeta::default() };
        let pod = Pod { metadata, ..Pod::default() };
        let ip = "10.0.0.1".parse().unwrap();
        let mut node = AgentConfig::new("n", ip, "data");
        node.containers.api_server = words.contains("KUBERNETES").then(|| ("api".to_owned(), 6443));
        let found = environment(&pod, &container, &sources, Addresses { pod: ip, node: ip }, &node);
        let shown = found.map(|env| env.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>());
        expect.assert_eq(&shown.map_or_else(|error| format!("error: {error}"), |words| words.join(" ")));
    }

    #[test]
    fn later_variables_see_and_replace_earlier_ones() {
        check("*X_.m X_a=9 Y=$(X_a)$(Z) Z=$(Y) E", expect!["X_B=2 X_a=9 Y=9$(Z) Z=9$(Z) E="]);
        check("NAME<metadata.name K<m.a S<s.c", expect!["NAME=p K=1 S=3"]);
        check("*.s *.m", expect!["c=3 B=2 a=1"]);
    }

    #[test]
    fn a_missing_source_is_an_error_unless_it_is_optional() {
        check("K<m.none?  S<s.none? A=1 *.none?", expect!["A=1"]);
        check("K<m.none", expect!["error: couldn't find key none in ConfigMap d/m"]);
        check("K<s.none", expect!["error: couldn't find key none in Secret d/s"]);
        check("*.none", expect![[r#"error: configmap "none" not found"#]]);
    }

    #[test]
    fn values_that_are_not_utf_8_are_rejected() {
        check("+bin S<s.c", expect!["S=3"]);
        check(
            "+bin *.s",
            expect![[r#"error: key bin of secret "s" is not UTF-8 and cannot be an environment variable"#]],
        );
    }

    #[test]
    fn api_server_variables_are_set_unless_the_container_overrides_them() {
        check(
            "H=$(KUBERNETES_SERVICE_HOST) KUBERNETES_SERVICE_HOST=mine",
            expect![
                "H=api KUBERNETES_SERVICE_HOST=mine KUBERNETES_PORT=tcp://api:6443 KUBERNETES_PORT_6443_TCP=tcp://api:6443 KUBERNETES_PORT_6443_TCP_ADDR=api KUBERNETES_PORT_6443_TCP_PORT=6443 KUBERNETES_PORT_6443_TCP_PROTO=tcp KUBERNETES_SERVICE_PORT=6443 KUBERNETES_SERVICE_PORT_HTTPS=6443"
            ],
        );
    }
}
