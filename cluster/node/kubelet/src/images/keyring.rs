//! Reads the files of `docker login`, and chooses the credentials for an image by Kubernetes' rules.
//!
//! An entry is for a registry, or for everything below a path in it. Each part of its host name may contain `*`. The
//! most specific entries are tried first.

use super::{CredentialProvider, Login};
use crate::runtime::{BoxFuture, Credentials};
use api::ObjectExt;
use api::core::v1::Secret;
use serde_json::Value;
use std::io::ErrorKind;

/// Name of Docker's registry in files that `docker login` writes.
const DOCKER_HUB: &str = "index.docker.io";
/// Size limit of the node's file, the same as that of a Secret.
const MAX_FILE_BYTES: usize = 1 << 20;

/// Credentials, with the registries that they are for.
#[derive(Clone, Debug, Default)]
pub(crate) struct Keyring(Vec<(String, Login)>);

#[derive(Clone, Copy)]
enum Format {
    /// The entries are in the field `auths`.
    ConfigJson,
    /// The entries are the whole file.
    Dockercfg,
}

impl Keyring {
    /// Reads Secrets of the types `kubernetes.io/dockerconfigjson` and `kubernetes.io/dockercfg`. Ignores others.
    ///
    /// # Errors
    /// Fails if one of them cannot be read. The text quotes nothing of its content.
    pub(crate) fn new<'a>(secrets: impl IntoIterator<Item = &'a Secret>) -> Result<Keyring, String> {
        let mut keyring = Keyring::default();
        for secret in secrets {
            let (key, format) = match secret.type_.as_deref() {
                Some("kubernetes.io/dockerconfigjson") => (".dockerconfigjson", Format::ConfigJson),
                Some("kubernetes.io/dockercfg") => (".dockercfg", Format::Dockercfg),
                Some(_) | None => continue,
            };
            let Some(file) = secret.data.as_ref().and_then(|data| data.get(key)) else { continue };
            let wrong = |why| format!("image pull secret \"{}\": {why}", secret.name());
            for (registry, credentials) in entries(&file.0, format).map_err(wrong)? {
                keyring.add(&registry, Login::of_secret(credentials, secret.uid()));
            }
        }
        Ok(keyring)
    }

    pub(super) fn add(&mut self, registry: &str, login: Login) {
        self.0.push((location(registry), login));
    }

    pub(crate) fn append(&mut self, other: Keyring) {
        self.0.extend(other.0);
    }

    /// Returns the credentials for a repository, such as `docker.io/library/nginx`, in the order in which to try them.
    pub(crate) fn logins(&self, repository: &str) -> Vec<Login> {
        let mut found: Vec<_> = self.0.iter().filter(|(location, _)| covers(location, repository)).collect();
        if found.is_empty() && repository.starts_with("docker.io/") {
            found.extend(self.0.iter().filter(|(location, _)| location == DOCKER_HUB));
        }
        // The sort is stable: of equal entries, the one that was added first is tried first.
        found.sort_by(|(a, _), (b, _)| b.cmp(a));
        found.into_iter().map(|(_, login)| login.clone()).collect()
    }
}

/// The node's credentials in the file `config.json` or `.dockercfg` of this directory.
#[derive(Debug)]
pub struct DockerConfig(pub String);

impl CredentialProvider for DockerConfig {
    fn credentials<'a>(&'a self, repository: &'a str) -> BoxFuture<'a, Result<Vec<Credentials>, String>> {
        Box::pin(async move {
            let mut keyring = Keyring::default();
            for (name, format) in [("config.json", Format::ConfigJson), (".dockercfg", Format::Dockercfg)] {
                let path = format!("{}/{name}", self.0);
                let file = match rt::fs::read(&path, MAX_FILE_BYTES).await {
                    Err(error) if error.kind() == ErrorKind::NotFound => continue,
                    read => read.map_err(|error| format!("{path}: {error}"))?,
                };
                for (registry, credentials) in entries(&file, format).map_err(|why| format!("{path}: {why}"))? {
                    keyring.add(&registry, Login::of_node(credentials));
                }
            }
            Ok(keyring.logins(repository).into_iter().map(|login| login.credentials).collect())
        })
    }
}

/// Parses a file as Go does: field names are case-insensitive, and `null` is the zero value of any type.
fn entries(file: &[u8], format: Format) -> Result<Vec<(String, Credentials)>, String> {
    if file.is_empty() {
        return Ok(Vec::new());
    }
    let file: Value = serde_json::from_str(&String::from_utf8_lossy(file)).map_err(|error| error.to_string())?;
    let entries = match format {
        Format::ConfigJson => field(&file, "auths")?,
        Format::Dockercfg => &file,
    };
    members(entries)?.map(|(registry, entry)| Ok((registry.clone(), credentials(entry)?))).collect()
}

fn members(object: &Value) -> Result<impl Iterator<Item = (&String, &Value)>, String> {
    if !object.is_object() && !object.is_null() {
        return Err("expected a JSON object for the file, and for each registry in it".to_owned());
    }
    Ok(object.as_object().into_iter().flatten())
}

fn field<'a>(object: &'a Value, name: &str) -> Result<&'a Value, String> {
    let found = members(object)?.find(|(key, value)| key.eq_ignore_ascii_case(name) && !value.is_null());
    Ok(found.map_or(&Value::Null, |(_, value)| value))
}

fn credentials(entry: &Value) -> Result<Credentials, String> {
    let text = |name: &str| match field(entry, name)? {
        Value::Null => Ok(String::new()),
        value => value.as_str().map(str::to_owned).ok_or_else(|| format!("{name} must be a string")),
    };
    let (mut username, mut password) = (text("username")?, text("password")?);
    let auth: String = text("auth")?.split_whitespace().collect();
    if !auth.is_empty() {
        let engine = base64::engine::GeneralPurpose::new(&base64::alphabet::STANDARD, LENIENT);
        let decoded = base64::Engine::decode(&engine, auth).unwrap_or_default();
        let decoded = String::from_utf8_lossy(&decoded);
        let pair = decoded.split_once(':');
        let pair = pair.ok_or("unable to parse auth field, must be formatted as base64(username:password)")?;
        (username, password) = (pair.0.to_owned(), pair.1.to_owned());
    }
    Ok(Credentials { username, password, identity_token: text("identitytoken").unwrap_or_default() })
}

/// Base64 settings that accept what the kubelet accepts.
const LENIENT: base64::engine::GeneralPurposeConfig = base64::engine::GeneralPurposeConfig::new()
    .with_decode_allow_trailing_bits(true)
    .with_decode_padding_mode(base64::engine::DecodePaddingMode::Indifferent);

/// Returns the host and path of an entry, without the version of the registry's API.
fn location(registry: &str) -> String {
    let registry = registry.trim_start_matches("https://").trim_start_matches("http://");
    let registry = registry.split(['?', '#']).next().unwrap_or(registry);
    let (host, path) = registry.split_once('/').unwrap_or((registry, ""));
    let host = host.rsplit('@').next().unwrap_or(host);
    let path = path.strip_prefix("v1/").or_else(|| path.strip_prefix("v2/")).unwrap_or(path);
    if path.is_empty() { host.to_owned() } else { format!("{host}/{path}") }
}

/// Splits `HOST[:PORT][/PATH]`. An IPv6 address is in brackets.
fn split(text: &str) -> (&str, &str, &str) {
    let (host, path) = text.split_once('/').unwrap_or((text, ""));
    let (host, port) = host.rsplit_once(':').filter(|_| !host.ends_with(']')).unwrap_or((host, ""));
    (host, port, path)
}

/// Returns whether a text has the form of a location.
pub(super) fn is_pattern(text: &str) -> bool {
    let (host, port, _) = split(text);
    !host.is_empty() && !host.contains(' ') && !text.contains("://") && port.bytes().all(|it| it.is_ascii_digit())
}

/// Returns whether a repository is at a location or below it.
pub(super) fn covers(location: &str, repository: &str) -> bool {
    let ((wanted, port, below), (host, own_port, path)) = (split(location), split(repository));
    port == own_port
        && path.starts_with(below)
        && wanted.split('.').count() == host.split('.').count()
        && wanted.split('.').zip(host.split('.')).all(|(pattern, part)| matches(pattern, part))
}

/// Returns whether a part of a host name matches a pattern in which `*` stands for any text. Never backtracks, since
/// users write both.
fn matches(pattern: &str, part: &str) -> bool {
    let Some((start, rest)) = pattern.split_once('*') else { return pattern == part };
    let (middle, end) = rest.rsplit_once('*').unwrap_or(("", rest));
    let Some(left) = part.strip_prefix(start).and_then(|it| it.strip_suffix(end)) else { return false };
    middle.split('*').try_fold(left, |left, piece| Some(left.split_once(piece)?.1)).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;
    use api::{ByteString, ObjectMeta};
    use expect_test::{Expect, expect};

    fn secret(type_: &str, file: &str) -> Secret {
        let key = if type_ == "dockercfg" { ".dockercfg" } else { ".dockerconfigjson" };
        Secret {
            metadata: ObjectMeta { name: Some("pull".to_owned()), ..ObjectMeta::default() },
            type_: Some(format!("kubernetes.io/{type_}")),
            data: Some([(key.to_owned(), ByteString(file.as_bytes().to_vec()))].into()),
            ..Secret::default()
        }
    }

    /// Checks which credentials are tried for an image. Each registry has an entry, whose user has the registry's name.
    fn check(registries: &str, image: &str, expect: Expect) {
        let entries =
            registries.split_whitespace().map(|registry| format!("{registry:?}: {{\"username\": {registry:?}}}"));
        let file = format!("{{\"auths\": {{{}}}}}", entries.collect::<Vec<_>>().join(", "));
        let keyring = Keyring::new([&secret("dockerconfigjson", &file)]).unwrap();
        let repository = crate::images::Reference::parse(image).unwrap().repository;
        let users: Vec<String> = keyring.logins(&repository).into_iter().map(|it| it.credentials.username).collect();
        expect.assert_eq(&users.join(" "));
    }

    #[test]
    fn entries_match_a_registry_and_a_path_prefix() {
        check(
            "quay.io quay.io/me https://quay.io/v2/ gcr.io",
            "quay.io/me/web",
            expect!["quay.io/me https://quay.io/v2/ quay.io"],
        );
        check("quay.io/me", "quay.io/you/web", expect![""]);
        check("*.example.com *.com", "registry.example.com/web", expect!["*.example.com"]);
        check("a*b*c.io ab*bc.io a*x*c.io", "abc.io/web", expect!["a*b*c.io"]);
        check("[::1]:5000 [::1]", "[::1]:5000/web", expect!["[::1]:5000"]);
        check("https://me@quay.io/?a", "quay.io/web", expect!["https://me@quay.io/?a"]);
        check("localhost:5000", "localhost:5001/web", expect![""]);
    }

    #[test]
    fn images_without_a_registry_use_docker_hub() {
        check("https://index.docker.io/v1/ quay.io", "nginx", expect!["https://index.docker.io/v1/"]);
        check("https://index.docker.io/v1/", "quay.io/nginx", expect![""]);
        check("https://index.docker.io/v1/ docker.io", "docker.io/me/web", expect!["docker.io"]);
    }

    #[test]
    fn files_are_read_as_go_reads_them() {
        let read = |file: &str| {
            let entries = entries(file.as_bytes(), Format::ConfigJson)?;
            Ok::<String, String>(entries.iter().map(|(_, it)| format!("{}:{}", it.username, it.password)).collect())
        };
        for entry in [
            r#"{"Username": "u", "PASSWORD": "pw", "auth": null}"#,
            r#"{"auth": "dTpw\r\ndw==\n", "username": "other"}"#,
            r#"{"Auth": "dTpwdx", "identitytoken": 1}"#,
        ] {
            assert_eq!(read(&format!(r#"{{"Auths": {{"a.b": {entry}}}}}"#)).as_deref(), Ok("u:pw"), "{entry}");
        }
        for empty in ["", "null", r#"{"auths": null}"#] {
            assert_eq!(read(empty).as_deref(), Ok(""));
        }
        assert_eq!(read(r#"{"auths": {"a.b": {"password": 1234}}}"#).unwrap_err(), "password must be a string");
    }

    #[test]
    fn both_file_formats_and_both_base64_variants_are_read() {
        let old = secret("dockercfg", r#"{"a.b": {"auth": "dTpw"}, "c.d": {"auth": "dTpwdw=="}}"#);
        let keyring = Keyring::new([&old]).unwrap();
        let pairs = keyring
            .0
            .iter()
            .map(|(registry, it)| format!("{registry} {}:{}", it.credentials.username, it.credentials.password));
        assert_eq!(pairs.collect::<Vec<_>>(), ["a.b u:p", "c.d u:pw"]);
        let wrong = Keyring::new([&secret("dockercfg", r#"{"a.b": {"auth": "dQ=="}}"#)]).unwrap_err();
        assert!(wrong.starts_with("image pull secret \"pull\": unable to parse auth field"), "{wrong}");
        assert!(Keyring::new([&secret("Opaque", "no JSON")]).unwrap().0.is_empty());
    }
}
