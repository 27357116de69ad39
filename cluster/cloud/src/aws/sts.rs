//! Proofs of a machine's identity: signed `GetCallerIdentity` requests that another machine sends to STS.
//!
//! The verifier takes only the signature and its inputs, and builds the request itself. So the prover can choose
//! neither the address nor the action, and a signature that does not cover the verifier's cluster name is invalid.

use super::Aws;
use super::call::Call;
use super::query::Query;
use crate::{Cloud, Error};
use rt::time::Timestamp;

const ACTION: &str = "sts:GetCallerIdentity";
const FORMAT_VERSION: &str = "aws1";
const CLUSTER_HEADER: &str = "x-seaworthy-cluster";

/// Maximum size of a proof. Session tokens have about 1,500 bytes.
const MAX_BYTES: usize = 8192;

/// The fields of a proof, `aws1:KEY-ID:TIME:SIGNATURE:SESSION-TOKEN`. Secret for the 15 minutes that it is valid.
pub struct Proof<'a> {
    key_id: &'a str,
    time: &'a str,
    signature: &'a str,
    session_token: &'a str,
}

impl<'a> Proof<'a> {
    /// Parses a bearer token. Returns `None` if it is not a proof.
    pub fn parse(token: &'a str) -> Option<Self> {
        let [FORMAT_VERSION, key_id, time, signature, session_token] = token.splitn(5, ':').collect::<Vec<_>>()[..]
        else {
            return None;
        };
        let is_plain = [key_id, time, signature].iter().all(|field| field.bytes().all(|c| c.is_ascii_alphanumeric()));
        let is_valid = is_plain && time.len() == 16 && signature.len() == 64 && token.len() <= MAX_BYTES;
        is_valid.then_some(Self { key_id, time, signature, session_token })
    }
}

/// A session of an IAM role.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Session {
    pub account: String,
    /// The role's name, without its path.
    pub role: String,
    /// The instance's ID if EC2 has assumed the role. Any other principal that may assume it chooses the name freely.
    pub name: String,
}

impl Aws {
    /// Returns a [`Proof`] of this machine's identity for the servers of its cluster.
    pub async fn prove(&self) -> Result<String, Error> {
        let credentials = self.credentials(ACTION).await?;
        let (request, signature) = self.identity_call().sign(&credentials, Timestamp::now())?;
        let (_, time) = request.headers.iter().find(|(name, _)| *name == "x-amz-date").expect("signing adds the time");
        let session_token = credentials.session_token().unwrap_or_default();
        Ok([FORMAT_VERSION, credentials.access_key_id(), time, &signature, session_token].join(":"))
    }

    /// Asks STS once for the signer of a proof. The caller must check its account and role.
    ///
    /// # Errors
    /// Fails if STS refuses the signature, or the signer is not a role.
    pub async fn verify(&self, proof: &Proof<'_>) -> Result<Session, Error> {
        let Proof { key_id, time, signature, session_token } = *proof;
        let Call { request, region, .. } = self.identity_call();
        let scope = format!("{key_id}/{}/{region}/sts/aws4_request", &time[..8]);
        let headers = format!("content-type;host;x-amz-date;x-amz-security-token;{CLUSTER_HEADER}");
        let authorization =
            format!("AWS4-HMAC-SHA256 Credential={scope}, SignedHeaders={headers}, Signature={signature}");
        let request = request.header("x-amz-date", time).header("x-amz-security-token", session_token);
        let response = self.send(ACTION, &request.header("authorization", authorization)).await?;
        let arn: String = Query::new(ACTION).output(&response)?.get("Arn")?;
        match arn.split([':', '/']).collect::<Vec<_>>()[..] {
            ["arn", _, "sts", "", account, "assumed-role", role, name] => {
                Ok(Session { account: account.to_owned(), role: role.to_owned(), name: name.to_owned() })
            }
            _ => Err(Error::new(ACTION, "NotARole", format!("{arn} is not the session of a role"), None)),
        }
    }

    fn identity_call(&self) -> Call {
        let call = Query::new(ACTION).to_call(self);
        Call { request: call.request.header(CLUSTER_HEADER, self.cluster()), ..call }
    }
}
