//! The file that lists machines reached by SSH.

use crate::Error;
use serde::Deserialize;
use std::net::Ipv4Addr;
use std::num::NonZeroU16;
use std::path::{Component, Path, PathBuf};

/// The default directory of a run on a host.
pub(crate) const DIRECTORY: &str = "/var/lib/seatrial";
/// Local hosts share one block of 256 addresses.
const MAX_HOSTS: usize = 200;

/// A validated hosts file.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct HostsFile {
    /// The path that it was read from.
    #[serde(skip)]
    pub path: PathBuf,
    ssh_config: Option<PathBuf>,
    /// The machines, in the order of the file.
    #[serde(rename = "host", default)]
    pub hosts: Vec<Entry>,
}

/// A machine in a hosts file.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Entry {
    pub name: String,
    /// The address at which the testbed and the other hosts reach it.
    pub address: Ipv4Addr,
    /// The owner's consent to faults, which can destroy anything on the machine.
    #[serde(default)]
    pub disposable: bool,
    #[serde(default = "all_roles")]
    pub roles: Vec<Role>,
    ssh: Option<String>,
    port: Option<NonZeroU16>,
    identity_file: Option<PathBuf>,
    /// The directory that a run creates and removes.
    #[serde(default = "default_directory")]
    pub directory: PathBuf,
}

/// A part of a cluster that a machine runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    Server,
    Node,
}

fn all_roles() -> Vec<Role> {
    vec![Role::Server, Role::Node]
}

fn default_directory() -> PathBuf {
    DIRECTORY.into()
}

impl HostsFile {
    /// Reads a hosts file. Local paths in it are relative to its directory.
    ///
    /// # Errors
    /// Fails if the file cannot be read or is invalid.
    pub fn read(path: &Path) -> Result<Self, Error> {
        let text = std::fs::read_to_string(path).map_err(|error| Error::file(path, error))?;
        Self::parse(path, &text).map_err(|cause| Error::file(path, cause))
    }

    pub(crate) fn parse(path: &Path, text: &str) -> Result<Self, String> {
        let file: Self = toml::from_str(text).map_err(|error| error.to_string())?;
        validate_names(&file.hosts.iter().map(|host| host.name.clone()).collect::<Vec<_>>())?;
        // ssh passes this path to a shell when it starts another ssh for a jump host.
        if let Some(config) = file.ssh_config.as_ref().filter(|it| !is_plain(&it.to_string_lossy())) {
            return Err(format!("ssh_config = {config:?} has special characters; rename that file"));
        }
        for (index, host) in file.hosts.iter().enumerate() {
            host.validate(&file.hosts[..index]).map_err(|cause| format!("host {}: {cause}", host.name))?;
        }
        Ok(Self { path: path.to_owned(), ..file })
    }

    /// Returns the arguments with which `ssh` reaches a host.
    pub(crate) fn ssh_arguments(&self, host: &Entry) -> Vec<String> {
        let folder = self.path.parent().unwrap_or(Path::new(""));
        // ssh expands a tilde by itself.
        let resolve = |path: &PathBuf| if path.starts_with("~") { path.clone() } else { folder.join(path) };
        let options = [
            ("-F", self.ssh_config.as_ref().map(|path| folder.join(path).display().to_string())),
            ("-i", host.identity_file.as_ref().map(|path| resolve(path).display().to_string())),
            ("-p", host.port.map(|port| port.to_string())),
            ("--", Some(host.ssh.clone().unwrap_or_else(|| host.address.to_string()))),
        ];
        options.into_iter().filter_map(|(option, value)| Some([option.to_owned(), value?])).flatten().collect()
    }
}

impl Entry {
    fn validate(&self, earlier: &[Self]) -> Result<(), String> {
        // A ProxyCommand passes both the user and the host to a shell.
        let is_name = |part: &str| is_plain(part) && !part.starts_with('-') && !part.contains(['@', '/']);
        if let Some(ssh) = self.ssh.as_ref().filter(|ssh| !ssh.splitn(2, '@').all(is_name)) {
            return Err(format!("ssh = {ssh:?} is not of the form [USER@]HOST; put options into an ssh_config"));
        }
        if let Some(other) = earlier.iter().find(|other| other.address == self.address) {
            return Err(format!("{} has the same address; list each machine once", other.name));
        }
        if self.roles.is_empty() {
            return Err(r#"it has no roles; choose "server", "node" or both"#.to_owned());
        }
        if !is_below(&self.directory, Path::new("/")) || self.directory.to_string_lossy().contains(char::is_control) {
            return Err(format!("directory = {:?} is not an absolute path such as {DIRECTORY}", self.directory));
        }
        Ok(())
    }
}

/// Checks that names can serve as host names, node names and file names.
pub(crate) fn validate_names(names: &[String]) -> Result<(), String> {
    if !(1..=MAX_HOSTS).contains(&names.len()) {
        return Err(format!("there are {} hosts; list 1 to {MAX_HOSTS}, each as a [[host]]", names.len()));
    }
    for (index, name) in names.iter().enumerate() {
        let allowed = name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'));
        if !allowed || !(1..=63).contains(&name.len()) || name.trim_matches('-') != name {
            return Err(format!("the name {name:?} is invalid; use up to 63 of a-z, 0-9 and inner hyphens"));
        }
        if names[..index].contains(name) {
            return Err(format!("two hosts have the name {name}; rename one"));
        }
    }
    Ok(())
}

pub(crate) fn is_below(path: &Path, directory: &Path) -> bool {
    path != directory && path.starts_with(directory) && path.components().all(|part| part != Component::ParentDir)
}

fn is_plain(word: &str) -> bool {
    !word.is_empty() && word.chars().all(|it| it.is_ascii_alphanumeric() || "-_./:@".contains(it))
}

/// Quotes a word of a command that the user may paste into a shell.
pub(crate) fn quote(word: &str) -> String {
    if is_plain(word) { word.to_owned() } else { format!("'{}'", word.replace('\'', r"'\''")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(more: &str) -> Result<HostsFile, String> {
        HostsFile::parse(Path::new("lab/hosts.toml"), &format!("[[host]]\nname = 'a'\naddress = '127.0.0.1'\n{more}"))
    }

    #[test]
    fn values_stay_single_arguments() {
        let file = parse("ssh = 'admin@a'\nport = 2222\nidentity_file = 'my key'").unwrap();
        assert_eq!(file.ssh_arguments(&file.hosts[0]), ["-i", "lab/my key", "-p", "2222", "--", "admin@a"]);
        assert!(!file.hosts[0].disposable);
        assert_eq!(quote("it's"), r"'it'\''s'");
    }

    #[test]
    fn the_output_of_the_aws_module_is_valid() {
        let file = HostsFile::parse(Path::new("hosts.toml"), include_str!("../../tools/aws/hosts.toml")).unwrap();
        assert_eq!(file.hosts.iter().filter(|host| host.disposable).count(), 6);
        assert_eq!(file.ssh_arguments(&file.hosts[0]), ["--", "admin@10.0.0.11"]);
    }

    #[test]
    fn invalid_files_are_refused_with_the_cause() {
        for (more, cause) in [
            ("ssh = '-v'", "[USER@]HOST"),
            ("ssh = 'a@-v'", "[USER@]HOST"),
            ("ssh = '$(id)@a'", "[USER@]HOST"),
            ("port = 0", "nonzero"),
            ("roles = []", "no roles"),
            ("directory = '/'", "absolute path"),
            ("directory = '/a/..'", "absolute path"),
            ("directory = 'a'", "absolute path"),
            ("disposible = true", "unknown field"),
            ("[[host]]\nname = 'a'\naddress = '127.0.0.2'", "two hosts"),
            ("[[host]]\nname = 'b'\naddress = '127.0.0.1'", "same address"),
            ("[[host]]\nname = 'b;c'\naddress = '127.0.0.2'", "is invalid"),
        ] {
            let error = parse(more).unwrap_err();
            assert!(error.contains(cause), "{more}: {error}");
        }
    }
}
