//! The policy of a namespace: the levels and versions of the Pod Security Standards that its labels select.

use api::status::FieldError;
use std::collections::BTreeMap;
use std::fmt;

/// Prefix of the labels, and of the audit annotations.
pub const PREFIX: &str = "pod-security.kubernetes.io/";

/// A level of the Pod Security Standards, from the least strict to the strictest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    Privileged,
    Baseline,
    Restricted,
}

/// A version of the standards: the minor version of Kubernetes whose rules apply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Version {
    /// `v1.N`.
    Minor(i64),
    Latest,
}

/// A level as one version defines it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LevelVersion {
    pub level: Level,
    pub version: Version,
}

/// The level of each mode: enforce, audit and warn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Policy {
    /// Refuses pods that violate this level.
    pub enforce: LevelVersion,
    /// Logs pods and pod templates that violate this level.
    pub audit: LevelVersion,
    /// Warns clients of pods and pod templates that violate this level.
    pub warn: LevelVersion,
}

impl Default for LevelVersion {
    fn default() -> Self {
        Self { level: Level::Privileged, version: Version::Latest }
    }
}

impl fmt::Display for LevelVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let level = match self.level {
            Level::Privileged => "privileged",
            Level::Baseline => "baseline",
            Level::Restricted => "restricted",
        };
        match self.version {
            Version::Minor(minor) => write!(f, "{level}:v1.{minor}"),
            Version::Latest => write!(f, "{level}:latest"),
        }
    }
}

impl Policy {
    /// Returns the policy that a namespace's labels select, and errors for invalid labels. Without a label, everything
    /// is privileged, but warnings follow a stricter level that is enforced. An invalid level counts as `restricted`
    /// for enforcement, and is ignored for audits and warnings.
    pub fn of(labels: &BTreeMap<String, String>) -> (Self, Vec<FieldError>) {
        let mut errors = Vec::new();
        let mut mode = |name: &str| {
            let level = read(labels, name, read_level, &mut errors);
            let version = read(labels, &format!("{name}-version"), read_version, &mut errors);
            (level, version.map(|version| version.unwrap_or(Version::Latest)))
        };
        let (enforce, enforce_version) = mode("enforce");
        let (audit, audit_version) = mode("audit");
        let (warn, warn_version) = mode("warn");
        let rule = |level: Option<Result<Level, ()>>, invalid: Level, version: Option<Version>| LevelVersion {
            level: level.map_or(Level::Privileged, |level| level.unwrap_or(invalid)),
            version: version.unwrap_or(Version::Latest),
        };
        let mut policy = Self {
            enforce: rule(enforce, Level::Restricted, enforce_version),
            audit: rule(audit, Level::Privileged, audit_version),
            warn: rule(warn, Level::Privileged, warn_version),
        };
        if warn.is_none() && matches!(enforce, Some(Ok(level)) if level > Level::Privileged) {
            policy.warn =
                LevelVersion { level: policy.enforce.level, version: warn_version.unwrap_or(policy.enforce.version) };
        }
        (policy, errors)
    }

    /// Returns whether it neither refuses, logs nor warns of anything.
    pub fn is_privileged(&self) -> bool {
        [self.enforce, self.audit, self.warn].iter().all(|rule| rule.level == Level::Privileged)
    }
}

/// Reads a label, if present. An invalid value is added to the errors.
fn read<T>(
    labels: &BTreeMap<String, String>,
    name: &str,
    read: fn(&str) -> Option<T>,
    errors: &mut Vec<FieldError>,
) -> Option<Result<T, ()>> {
    let label = format!("{PREFIX}{name}");
    let text = labels.get(&label)?;
    Some(read(text).ok_or_else(|| {
        let allowed = if name.ends_with("-version") {
            "must be \"latest\" or \"v1.x\""
        } else {
            "must be one of privileged, baseline, restricted"
        };
        errors.push(FieldError::invalid(format!("metadata.labels[{label}]"), format!("{text:?}"), allowed));
    }))
}

fn read_level(text: &str) -> Option<Level> {
    match text {
        "privileged" => Some(Level::Privileged),
        "baseline" => Some(Level::Baseline),
        "restricted" => Some(Level::Restricted),
        _ => None,
    }
}

fn read_version(text: &str) -> Option<Version> {
    if text == "latest" {
        return Some(Version::Latest);
    }
    let digits = text.strip_prefix("v1.")?;
    let is_number = digits.bytes().all(|byte| byte.is_ascii_digit()) && (digits == "0" || !digits.starts_with('0'));
    digits.parse().ok().filter(|_| is_number).map(Version::Minor)
}

#[cfg(test)]
mod tests {
    use super::*;
    use expect_test::{Expect, expect};

    /// Checks the policy for labels in the form `enforce=baseline warn-version=v1.22`.
    fn check(labels: &str, expected: Expect) {
        let labels = labels.split_whitespace().filter_map(|label| label.split_once('='));
        let labels = labels.map(|(name, value)| (format!("{PREFIX}{name}"), value.to_owned())).collect();
        let (Policy { enforce, audit, warn }, errors) = Policy::of(&labels);
        let errors = errors.iter().map(|error| format!("\n{error}")).collect::<String>();
        expected.assert_eq(&format!("enforce {enforce}, audit {audit}, warn {warn}{errors}"));
    }

    #[test]
    fn warnings_follow_the_enforced_level_unless_they_have_one() {
        check("", expect!["enforce privileged:latest, audit privileged:latest, warn privileged:latest"]);
        check("enforce=baseline", expect!["enforce baseline:latest, audit privileged:latest, warn baseline:latest"]);
        check(
            "enforce=baseline enforce-version=v1.22",
            expect!["enforce baseline:v1.22, audit privileged:latest, warn baseline:v1.22"],
        );
        check(
            "enforce=baseline enforce-version=v1.22 warn-version=latest",
            expect!["enforce baseline:v1.22, audit privileged:latest, warn baseline:latest"],
        );
        check(
            "enforce=baseline warn=privileged audit=restricted audit-version=v1.0",
            expect!["enforce baseline:latest, audit restricted:v1.0, warn privileged:latest"],
        );
    }

    #[test]
    fn an_invalid_level_is_enforced_as_the_strictest() {
        check(
            "enforce=foo",
            expect![[r#"
                enforce restricted:latest, audit privileged:latest, warn privileged:latest
                metadata.labels[pod-security.kubernetes.io/enforce]: Invalid value: "foo": must be one of privileged, baseline, restricted"#]],
        );
        check(
            "enforce=baseline enforce-version=v1.01 audit=x warn=x warn-version=1.2",
            expect![[r#"
                enforce baseline:latest, audit privileged:latest, warn privileged:latest
                metadata.labels[pod-security.kubernetes.io/enforce-version]: Invalid value: "v1.01": must be "latest" or "v1.x"
                metadata.labels[pod-security.kubernetes.io/audit]: Invalid value: "x": must be one of privileged, baseline, restricted
                metadata.labels[pod-security.kubernetes.io/warn]: Invalid value: "x": must be one of privileged, baseline, restricted
                metadata.labels[pod-security.kubernetes.io/warn-version]: Invalid value: "1.2": must be "latest" or "v1.x""#]],
        );
    }
}
