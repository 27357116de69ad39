//! `--cloud aws` and its settings.

use crate::agent::aws::NodeSettings;
use crate::cli::args::config_file::{File, Setting};
use crate::cli::args::server_addresses::address;
use crate::server::aws::{BucketSettings, ServerSettings};
use clap::Args;
use cloud::Tags;
use cloud::aws::{Bucket, Config, Network, parse_s3_url};

/// Address of the EC2 instance metadata service.
const METADATA_ENDPOINT: &str = "http://169.254.169.254";

const HEADING: &str = "AWS";
const NEEDS_CLOUD: &str = "the --aws- settings need --cloud aws";

/// A resource can have 50 tags, and the cluster sets four on each volume.
const MAX_TAGS: usize = 46;

// The flags of every command that calls AWS.
#[derive(Clone, Debug, Default, Args)]
pub struct CloudArgs {
    /// Cloud that this machine runs in: `aws`. Credentials come from the instance's IAM role.
    #[arg(long, value_name = "CLOUD", help_heading = HEADING)]
    pub cloud: Option<String>,
    /// Name of the cluster, which its resources have in the tag seaworthy.dev/cluster; required with --cloud.
    #[arg(long, value_name = "NAME", help_heading = HEADING)]
    pub aws_cluster: Option<String>,
    /// URL of the instance metadata service. [default: EC2's link-local address]
    #[arg(long, value_name = "URL", help_heading = HEADING)]
    pub aws_metadata_endpoint: Option<String>,
    /// URL of all AWS services, for an emulator. [default: the endpoints of the instance's region]
    #[arg(long, value_name = "URL", help_heading = HEADING)]
    pub aws_endpoint: Option<String>,
}

#[derive(Clone, Debug, Default, Args)]
pub struct AwsServerArgs {
    #[command(flatten)]
    pub cloud: CloudArgs,
    /// Name or ARN of an IAM role in this account whose instances may join as nodes; can be repeated.
    #[arg(long = "aws-node-role", value_name = "ROLE", help_heading = HEADING)]
    pub node_roles: Vec<String>,
    /// VPC in which Services get load balancers.
    #[arg(long, value_name = "ID", help_heading = HEADING)]
    pub aws_vpc: Option<String>,
    /// Subnets of internet-facing load balancers, one in each zone.
    #[arg(long, value_name = "ID,ID", help_heading = HEADING)]
    pub aws_public_subnets: Vec<String>,
    /// Subnets of internal load balancers, one in each zone.
    #[arg(long, value_name = "ID,ID", help_heading = HEADING)]
    pub aws_private_subnets: Vec<String>,
    /// Security group to attach to every load balancer. Nodes must allow traffic from it.
    #[arg(long, value_name = "ID", help_heading = HEADING)]
    pub aws_balancer_security_group: Option<String>,
    /// Public bucket that serves the URL of --service-account-issuer. Enables IAM roles for pods.
    #[arg(long, value_name = "NAME", help_heading = HEADING)]
    pub aws_discovery_bucket: Option<String>,
    /// Private bucket in which servers keep their token, the administrator's kubeconfig and the scheduled snapshots.
    #[arg(long, value_name = "NAME", help_heading = HEADING)]
    pub aws_bucket: Option<String>,
    /// Address of the API in that kubeconfig, the same for all servers; required with --aws-bucket.
    #[arg(long, value_name = "HOST:PORT", help_heading = HEADING)]
    pub aws_api_address: Option<String>,
    /// Extra tag for new volumes, load balancers and their parts; can be repeated. Write an = in the key as \=.
    #[arg(long, value_name = "KEY=VALUE", help_heading = HEADING)]
    pub aws_tag: Vec<String>,
    /// KMS key of new volumes whose StorageClass names none. [default: the account's default key for EBS]
    #[arg(long, value_name = "ARN", help_heading = HEADING)]
    pub aws_kms_key: Option<String>,
}

#[derive(Clone, Debug, Default, Args)]
pub struct AwsAgentArgs {
    #[command(flatten)]
    pub cloud: CloudArgs,
    /// The cluster's CA certificate in PEM. With it, the instance joins by its IAM role and needs no token.
    #[arg(long, value_name = "FILE|s3://BUCKET/KEY", help_heading = HEADING)]
    pub aws_authority: Option<String>,
}

impl CloudArgs {
    /// Returns the client's settings if a cloud is selected.
    ///
    /// # Errors
    /// Returns a one-sentence message if a setting is invalid.
    pub fn config(self, file: &mut File<'_>) -> Result<Option<Config>, String> {
        let cluster = file.one(self.aws_cluster, "aws-cluster");
        let metadata = file.one(self.aws_metadata_endpoint, "aws-metadata-endpoint");
        let endpoint = file.one(self.aws_endpoint, "aws-endpoint");
        let Some(cloud) = file.one(self.cloud, "cloud") else {
            return without_cloud(cluster.iter().chain(&metadata).chain(&endpoint));
        };
        cloud.read(|name| if name == "aws" { Ok(()) } else { Err(format!("unknown cloud {name}; use aws")) })?;
        let metadata = metadata.unwrap_or_else(|| Setting::flag(METADATA_ENDPOINT.to_owned()));
        Ok(Some(Config {
            cluster: cluster.ok_or("--cloud aws needs --aws-cluster")?.read(cluster_name)?,
            metadata_endpoint: metadata.read(str::parse)?,
            endpoint: endpoint.map(|setting| setting.read(str::parse)).transpose()?,
            network: Network::default(),
            tags: Tags::new(),
            kms_key: None,
        }))
    }
}

impl AwsServerArgs {
    /// Builds the settings from the flags and the file, if a cloud is selected.
    ///
    /// # Errors
    /// Returns a one-sentence message if a setting is invalid.
    pub fn settings(self, file: &mut File<'_>) -> Result<Option<ServerSettings>, String> {
        let roles = file.all(self.node_roles, "aws-node-role");
        let vpc = file.one(self.aws_vpc, "aws-vpc");
        let public = file.all(self.aws_public_subnets, "aws-public-subnets");
        let private = file.all(self.aws_private_subnets, "aws-private-subnets");
        let group = file.one(self.aws_balancer_security_group, "aws-balancer-security-group");
        let discovery = file.one(self.aws_discovery_bucket, "aws-discovery-bucket");
        let bucket = file.one(self.aws_bucket, "aws-bucket");
        let api = file.one(self.aws_api_address, "aws-api-address");
        let tags = file.all(self.aws_tag, "aws-tag");
        let key = file.one(self.aws_kms_key, "aws-kms-key");
        let Some(client) = self.cloud.config(file)? else {
            let lists = [&roles, &public, &private, &tags].into_iter().flatten();
            return without_cloud(lists.chain([&vpc, &group, &discovery, &bucket, &api, &key].into_iter().flatten()));
        };
        let network = Network {
            vpc: vpc.map(|setting| setting.read(|text| id("vpc-", text))).transpose()?,
            public_subnets: subnets(&public)?,
            private_subnets: subnets(&private)?,
            balancer_security_group: group.map(|setting| setting.read(|text| id("sg-", text))).transpose()?,
        };
        let bucket = match (bucket, api) {
            (Some(name), Some(api)) => {
                Some(BucketSettings { name: name.read(bucket_name)?, api_address: api.read(address)? })
            }
            (Some(one), None) | (None, Some(one)) => {
                one.read(|_| Err("set both --aws-bucket and --aws-api-address"))?
            }
            (None, None) => None,
        };
        if let Some(surplus) = tags.get(MAX_TAGS) {
            return surplus.read(|_| Err(format!("AWS has room for only {MAX_TAGS} further tags; remove some")));
        }
        let tags = tags.iter().map(|setting| setting.read(tag)).collect::<Result<_, _>>()?;
        let kms_key = key.map(|setting| setting.read(key_arn)).transpose()?;
        Ok(Some(ServerSettings {
            bucket,
            client: Config { network, tags, kms_key, ..client },
            node_roles: roles.iter().map(|setting| setting.read(role_name)).collect::<Result<_, _>>()?,
            discovery_bucket: discovery.map(|setting| setting.read(bucket_name)).transpose()?,
        }))
    }
}

impl AwsAgentArgs {
    /// Builds the settings from the flags and the file, if a cloud is selected.
    ///
    /// # Errors
    /// Returns a one-sentence message if a setting is invalid.
    pub fn settings(self, file: &mut File<'_>) -> Result<Option<NodeSettings>, String> {
        let authority = file.one(self.aws_authority, "aws-authority");
        let Some(client) = self.cloud.config(file)? else {
            return without_cloud(authority.iter());
        };
        Ok(Some(NodeSettings { client, authority: authority.map(|setting| setting.read(file_or_object)).transpose()? }))
    }
}

/// Refuses settings that would have no effect.
fn without_cloud<'a, T>(mut settings: impl Iterator<Item = &'a Setting<'a>>) -> Result<Option<T>, String> {
    settings.next().map_or(Ok(None), |setting| setting.read(|_| Err(NEEDS_CLOUD)))
}

/// Requires a DNS label, which cannot contain the wildcards of EC2 filters.
fn cluster_name(text: &str) -> Result<String, String> {
    let wrong = api::names::dns1123_label(text).into_iter().next();
    wrong.map_or_else(|| Ok(text.to_owned()), |wrong| Err(format!("invalid cluster name {text:?}: {wrong}")))
}

fn id(prefix: &str, text: &str) -> Result<String, String> {
    let digits = text.strip_prefix(prefix).unwrap_or_default();
    let is_id = !digits.is_empty() && digits.bytes().all(|c| c.is_ascii_hexdigit());
    is_id.then(|| text.to_owned()).ok_or_else(|| format!("{text:?} is not an ID such as {prefix}0123456789abcdef0"))
}

fn subnets(settings: &[Setting<'_>]) -> Result<Vec<String>, String> {
    let ids = |text: &str| text.split_terminator(',').map(|it| id("subnet-", it)).collect::<Result<Vec<_>, _>>();
    Ok(settings.iter().map(|setting| setting.read(ids)).collect::<Result<Vec<_>, _>>()?.concat())
}

/// Drops the path of an ARN, because the sessions of a role do not have it.
fn role_name(text: &str) -> Result<String, String> {
    let name = text.rsplit('/').next().filter(|_| text.starts_with("arn:") && text.contains(":role/")).unwrap_or(text);
    let is_name = !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || "+=,.@_-".contains(c));
    is_name.then(|| name.to_owned()).ok_or_else(|| format!("{text:?} is not the name or ARN of an IAM role"))
}

/// Applies the rules of Elastic Load Balancing, which are stricter than EC2's.
fn tag(text: &str) -> Result<(String, String), String> {
    let wrong = |why: &str| format!("invalid tag {text:?}: {why}");
    let separator = text.match_indices('=').map(|(at, _)| at).find(|at| !text[..*at].ends_with('\\'));
    let at = separator.ok_or_else(|| wrong("write it as KEY=VALUE"))?;
    let (key, value) = (text[..at].replace("\\=", "="), &text[at + 1..]);
    let is_allowed = |c: char| c.is_alphanumeric() || (c.is_whitespace() && !c.is_control()) || "_.:/=+-@".contains(c);
    if !(1..=128).contains(&key.chars().count()) || value.chars().count() > 256 {
        Err(wrong("a key has 1 to 128 characters, and a value up to 256"))
    } else if !key.chars().chain(value.chars()).all(is_allowed) {
        Err(wrong("use only letters, digits, spaces and _.:/=+-@"))
    } else if key.to_ascii_lowercase().starts_with("aws:") || key.starts_with("seaworthy.dev/") {
        Err(wrong("the prefixes aws: and seaworthy.dev/ are reserved"))
    } else {
        Ok((key, value.to_owned()))
    }
}

/// Requires an ARN, which catches most typos. EBS accepts an invalid key, and discards the volume later.
fn key_arn(text: &str) -> Result<String, String> {
    match text.split(':').collect::<Vec<_>>()[..] {
        ["arn", _, "kms", _, _, name] if name.starts_with("key/") || name.starts_with("alias/") => Ok(text.to_owned()),
        _ => Err(format!("{text:?} is not the ARN of a KMS key, such as arn:aws:kms:REGION:ACCOUNT:key/ID")),
    }
}

fn bucket_name(text: &str) -> Result<String, String> {
    Bucket::is_name(text).then(|| text.to_owned()).ok_or_else(|| format!("{text:?} is not the name of a bucket"))
}

fn file_or_object(text: &str) -> Result<String, String> {
    if parse_s3_url(text).is_some_and(|(_, key)| !key.is_empty()) {
        return Ok(text.to_owned());
    }
    let path = rt::process::absolute(text).ok().filter(|_| !text.contains("://"));
    path.ok_or_else(|| format!("{text:?} is neither a file nor s3://BUCKET/KEY"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::args::config_file::Source;
    use expect_test::expect;

    const CLOUD: &str = "cloud = 'aws'\naws-cluster = 'shop'\naws-metadata-endpoint = 'http://127.0.0.1:1'\n";

    fn server(text: &str) -> Result<Option<ServerSettings>, String> {
        let source = Source { path: "s.toml".to_owned(), text: text.to_owned() };
        AwsServerArgs::default().settings(&mut source.parse::<AwsServerArgs>()?)
    }

    #[test]
    fn there_is_no_client_unless_a_cloud_is_selected() {
        assert!(server("").unwrap().is_none());
        let lists = "aws-node-role = ['arn:aws:iam::1:role/path/a', 'b']\naws-public-subnets = ['subnet-1,subnet-2']";
        let settings = server(&format!("{CLOUD}{lists}")).unwrap().unwrap();
        assert_eq!(settings.node_roles, ["a", "b"]);
        assert_eq!(settings.client.network.public_subnets, ["subnet-1", "subnet-2"]);
    }

    #[test]
    fn a_tag_is_split_at_its_first_unescaped_equals_sign() {
        let tags = |list: &str| server(&format!("{CLOUD}aws-tag = [{list}]")).map(|it| it.unwrap().client.tags);
        let expected = [("a b", "c=ü"), ("d=e", "f"), ("g", "")].map(|(key, value)| (key.to_owned(), value.to_owned()));
        assert_eq!(tags(r"'a b=c=ü', 'd\=e=f', 'g='"), Ok(expected.into()));
        assert!(tags(&"'a=b',".repeat(MAX_TAGS + 1)).unwrap_err().contains("room for only 46"));
    }

    #[test]
    fn aws_errors_include_the_line_number() {
        let alone = ["cloud = 'gce'", "cloud = 'aws'", "aws-cluster = 'a'", "aws-vpc = 'vpc-1'"].map(str::to_owned);
        let further = [
            "aws-endpoint = 'localhost'",
            "aws-private-subnets = ['sg-1']",
            "aws-node-role = ['arn:aws:iam::1:instance-profile/a']",
            "aws-discovery-bucket = 's3://keys'",
            "aws-tag = ['team']",
            "aws-tag = ['=a']",
            "aws-tag = ['team=a,b']",
            "aws-tag = ['seaworthy.dev/role=server']",
            "aws-kms-key = 'mine'",
        ];
        let files = alone.into_iter().chain(further.map(|line| format!("{CLOUD}{line}")));
        expect![[r#"
            s.toml, line 1: unknown cloud gce; use aws
            --cloud aws needs --aws-cluster
            s.toml, line 1: the --aws- settings need --cloud aws
            s.toml, line 1: the --aws- settings need --cloud aws
            s.toml, line 4: localhost is not of the form http[s]://HOST[:PORT]
            s.toml, line 4: "sg-1" is not an ID such as subnet-0123456789abcdef0
            s.toml, line 4: "arn:aws:iam::1:instance-profile/a" is not the name or ARN of an IAM role
            s.toml, line 4: "s3://keys" is not the name of a bucket
            s.toml, line 4: invalid tag "team": write it as KEY=VALUE
            s.toml, line 4: invalid tag "=a": a key has 1 to 128 characters, and a value up to 256
            s.toml, line 4: invalid tag "team=a,b": use only letters, digits, spaces and _.:/=+-@
            s.toml, line 4: invalid tag "seaworthy.dev/role=server": the prefixes aws: and seaworthy.dev/ are reserved
            s.toml, line 4: "mine" is not the ARN of a KMS key, such as arn:aws:kms:REGION:ACCOUNT:key/ID"#]]
        .assert_eq(&files.map(|text| server(&text).unwrap_err()).collect::<Vec<_>>().join("\n"));
        assert!(server(&CLOUD.replace("shop", "shop*")).unwrap_err().contains("invalid cluster name"));
    }
}
