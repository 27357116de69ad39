//! Restricts pods to the Secrets that their service account lists, if the account has the annotation
//! `kubernetes.io/enforce-mountable-secrets`.

use api::core::v1::{Container, EnvFromSource, EnvVar, EphemeralContainer, PodSpec};

/// The Secrets that pods of an account may use.
#[derive(Debug)]
pub struct MountableSecrets<'a> {
    /// Name of the account.
    pub account: &'a str,
    pub secrets: Vec<&'a str>,
    pub pull_secrets: Vec<&'a str>,
}

impl MountableSecrets<'_> {
    /// Checks a new pod.
    ///
    /// # Errors
    /// A message that names the first unlisted Secret.
    pub fn check(&self, spec: &PodSpec) -> Result<(), String> {
        let volumes = spec.volumes.iter().flatten().filter_map(|volume| volume.secret.as_ref()?.secret_name.as_deref());
        for secret in volumes {
            self.allow(secret, || "volume with".to_owned())?;
        }
        let first = spec.init_containers.iter().flatten().map(|container| ("init container", container));
        for (sort, container) in first.chain(spec.containers.iter().map(|container| ("container", container))) {
            let Container { name, env, env_from, .. } = container;
            self.check_environment(&format!("{sort} {name}"), env.as_deref(), env_from.as_deref())?;
        }
        for (place, secret) in spec.image_pull_secrets.iter().flatten().enumerate() {
            let (name, account) = (&*secret.name, self.account);
            if !self.pull_secrets.contains(&name) {
                return Err(format!(
                    "imagePullSecrets[{place}].name=\"{name}\" is not allowed because service account {account} does \
                     not reference that imagePullSecret"
                ));
            }
        }
        Ok(())
    }

    /// Checks the ephemeral containers of a pod.
    ///
    /// # Errors
    /// A message that names the first unlisted Secret.
    pub fn check_ephemeral(&self, containers: &[EphemeralContainer]) -> Result<(), String> {
        containers.iter().try_for_each(|EphemeralContainer { name, env, env_from, .. }| {
            self.check_environment(&format!("ephemeral container {name}"), env.as_deref(), env_from.as_deref())
        })
    }

    fn check_environment(
        &self,
        container: &str,
        env: Option<&[EnvVar]>,
        env_from: Option<&[EnvFromSource]>,
    ) -> Result<(), String> {
        for variable in env.into_iter().flatten() {
            if let Some(secret) = variable.value_from.as_ref().and_then(|source| source.secret_key_ref.as_ref()) {
                self.allow(&secret.name, || format!("{container} with envVar {} referencing", variable.name))?;
            }
        }
        for secret in env_from.into_iter().flatten().filter_map(|source| source.secret_ref.as_ref()) {
            self.allow(&secret.name, || format!("{container} with envFrom referencing"))?;
        }
        Ok(())
    }

    fn allow(&self, secret: &str, what: impl Fn() -> String) -> Result<(), String> {
        if self.secrets.contains(&secret) {
            return Ok(());
        }
        Err(format!(
            "{} secret.secretName=\"{secret}\" is not allowed because service account {} does not reference that \
             secret",
            what(),
            self.account
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use expect_test::{Expect, expect};
    use serde_json::{Value, json};

    fn check(spec: Value, expected: Expect) {
        let mut spec = spec;
        if spec.get("containers").is_none() {
            spec["containers"] = json!([]);
        }
        let spec: PodSpec = serde_json::from_value(spec).unwrap();
        let allowed = MountableSecrets { account: "bot", secrets: vec!["s"], pull_secrets: vec!["p"] };
        let checked = allowed.check(&spec);
        let checked = checked.and_then(|()| allowed.check_ephemeral(&spec.ephemeral_containers.unwrap_or_default()));
        expected.assert_eq(&checked.err().unwrap_or_default());
    }

    #[test]
    fn only_listed_secrets_can_be_used() {
        let env = |name: &str| json!([{"name": "E", "valueFrom": {"secretKeyRef": {"name": name, "key": "k"}}}]);
        let volume = |name: &str| json!({"volumes": [{"name": "v", "secret": {"secretName": name}}]});
        check(volume("s"), expect![[""]]);
        check(
            volume("t"),
            expect![[
                r#"volume with secret.secretName="t" is not allowed because service account bot does not reference that secret"#
            ]],
        );
        check(json!({"containers": [{"name": "c", "env": env("s")}]}), expect![[""]]);
        check(
            json!({"containers": [{"name": "c", "env": env("t")}]}),
            expect![[
                r#"container c with envVar E referencing secret.secretName="t" is not allowed because service account bot does not reference that secret"#
            ]],
        );
        let from = json!([{"secretRef": {"name": "t"}}]);
        check(
            json!({"initContainers": [{"name": "c", "envFrom": from}]}),
            expect![[
                r#"init container c with envFrom referencing secret.secretName="t" is not allowed because service account bot does not reference that secret"#
            ]],
        );
        check(
            json!({"ephemeralContainers": [{"name": "c", "envFrom": from}]}),
            expect![[
                r#"ephemeral container c with envFrom referencing secret.secretName="t" is not allowed because service account bot does not reference that secret"#
            ]],
        );
        check(
            json!({"imagePullSecrets": [{"name": "p"}, {"name": "s"}]}),
            expect![[
                r#"imagePullSecrets[1].name="s" is not allowed because service account bot does not reference that imagePullSecret"#
            ]],
        );
    }
}
