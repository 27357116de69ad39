//! Objects in S3. Signatures cover the SHA-256 hash of each body, so S3 rejects one that was corrupted in transit.

use super::Aws;
use super::call::{Call, refusal};
use super::query::{MAX_PAGES, encode, too_many_pages};
use super::transport::{Request, Response};
use super::xml::Element;
use crate::{Error, ErrorKind};
use bytes::Bytes;
use http::{Method, StatusCode};
use quick_xml::escape::escape;

const GET: &str = "s3:GetObject";
const PUT: &str = "s3:PutObject";
const LIST: &str = "s3:ListBucket";

/// Size of an upload part. S3 allows 10,000 parts, so files may have up to 78 GiB.
const PART_BYTES: usize = 8 << 20;

/// A bucket in this machine's region.
#[derive(Clone, Debug)]
pub struct Bucket {
    aws: Aws,
    name: String,
}

/// Splits `s3://BUCKET/KEY` into the bucket and the key, which may be empty.
pub fn parse_s3_url(url: &str) -> Option<(&str, &str)> {
    let rest = url.strip_prefix("s3://")?;
    Some(rest.split_once('/').unwrap_or((rest, ""))).filter(|(bucket, _)| Bucket::is_name(bucket))
}

impl Aws {
    /// Returns a client of a bucket, without checking that it exists.
    pub fn bucket(&self, name: &str) -> Bucket {
        Bucket { aws: self.clone(), name: name.to_owned() }
    }
}

impl Bucket {
    /// Returns true if the text has the length and characters of a bucket's name.
    pub fn is_name(text: &str) -> bool {
        (3..=63).contains(&text.len()) && text.bytes().all(|c| matches!(c, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'.'))
    }

    /// Returns the bucket's name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Reads an object of up to 16 MiB. S3 reports a missing one only to roles with `s3:ListBucket`, and denies others.
    pub async fn get(&self, key: &str) -> Result<Option<Bytes>, Error> {
        match self.call(GET, self.request(Method::GET, key, "")).await {
            Err(error) if error.code == "NoSuchKey" => Ok(None),
            response => Ok(Some(response?.into_body())),
        }
    }

    /// Reads from 1 byte to 16 MiB of an object. The result is short or empty at the object's end.
    pub async fn get_range(&self, key: &str, offset: u64, length: u64) -> Result<Bytes, Error> {
        let range = format!("bytes={offset}-{}", offset.saturating_add(length.saturating_sub(1)));
        match self.call(GET, self.request(Method::GET, key, "").header("range", range)).await {
            Err(error) if error.code == "InvalidRange" => Ok(Bytes::new()),
            Ok(whole) if offset > 0 && whole.status() != StatusCode::PARTIAL_CONTENT => {
                Err(Error::no_response(GET, "the response ignores the requested range"))
            }
            response => Ok(response?.into_body()),
        }
    }

    /// Creates or replaces an object.
    pub async fn put(&self, key: &str, body: Bytes) -> Result<(), Error> {
        self.call(PUT, self.request(Method::PUT, key, "").body(body)).await.map(drop)
    }

    /// Creates or replaces an object that is served as JSON.
    pub async fn put_json(&self, key: &str, body: Bytes) -> Result<(), Error> {
        let request = self.request(Method::PUT, key, "").header("content-type", "application/json");
        self.call(PUT, request.body(body)).await.map(drop)
    }

    /// Creates an object. Returns false if it exists, possibly from an attempt of this call whose response was lost.
    pub async fn create(&self, key: &str, body: Bytes) -> Result<bool, Error> {
        match self.call(PUT, self.request(Method::PUT, key, "").header("if-none-match", "*").body(body)).await {
            Err(error) if error.kind == ErrorKind::Exists => Ok(false),
            response => response.map(|_| true),
        }
    }

    /// Deletes an object if it exists.
    pub async fn delete(&self, key: &str) -> Result<(), Error> {
        self.call("s3:DeleteObject", self.request(Method::DELETE, key, "")).await.map(drop)
    }

    /// Lists the keys that begin with `prefix`, in order.
    pub async fn list(&self, prefix: &str) -> Result<Vec<String>, Error> {
        let (mut keys, mut next) = (Vec::new(), String::new());
        for _ in 0..MAX_PAGES {
            let request = self.request(Method::GET, "", &format!("?list-type=2&prefix={}{next}", encode(prefix)));
            let page = Element::parse(LIST, self.call(LIST, request).await?.body())?;
            let is_truncated: bool = page.get("IsTruncated")?;
            if is_truncated {
                next = format!("&continuation-token={}", encode(&page.get::<String>("NextContinuationToken")?));
            }
            for item in page.into_children().iter().filter(|child| child.name == "Contents") {
                keys.push(item.get("Key")?);
            }
            if !is_truncated {
                return Ok(keys);
            }
        }
        Err(too_many_pages(LIST))
    }

    /// Uploads the file at an absolute path in constant memory. The object appears whole or not at all.
    ///
    /// An upload that is cancelled leaves its parts, so the bucket needs a lifecycle rule for incomplete uploads.
    pub async fn upload(&self, key: &str, path: &str) -> Result<(), Error> {
        let first = read_part(path, 0).await?;
        if first.len() < PART_BYTES {
            return self.put(key, first).await;
        }
        let begun = self.call(PUT, self.request(Method::POST, key, "?uploads")).await?;
        let upload = format!("?uploadId={}", encode(&Element::parse(PUT, begun.body())?.get::<String>("UploadId")?));
        let result = self.upload_parts(key, &upload, path, first).await;
        if result.is_err()
            && let Err(error) = self.call("s3:AbortMultipartUpload", self.request(Method::DELETE, key, &upload)).await
        {
            tracing::warn!(key, %error, "cannot remove the parts of a failed upload");
        }
        result
    }

    async fn upload_parts(&self, key: &str, upload: &str, path: &str, mut part: Bytes) -> Result<(), Error> {
        let (mut parts, mut offset) = (Vec::new(), 0);
        while !part.is_empty() {
            let number = parts.len() + 1;
            offset += part.len() as u64;
            let request = self.request(Method::PUT, key, &format!("{upload}&partNumber={number}"));
            let response = self.call(PUT, request.body(part)).await?;
            let tag = response.headers().get("etag").and_then(|tag| tag.to_str().ok());
            let tag = escape(tag.ok_or_else(|| Error::no_response(PUT, "the response has no ETag"))?);
            parts.push(format!("<Part><ETag>{tag}</ETag><PartNumber>{number}</PartNumber></Part>"));
            part = read_part(path, offset).await?;
        }
        let (namespace, parts) = ("http://s3.amazonaws.com/doc/2006-03-01/", parts.concat());
        let body = format!("<CompleteMultipartUpload xmlns=\"{namespace}\">{parts}</CompleteMultipartUpload>");
        let response = self.call(PUT, self.request(Method::POST, key, upload).body(body)).await?;
        // S3 sends status 200 before it knows the outcome.
        let is_complete = Element::parse(PUT, response.body())?.text("ETag").is_some();
        if is_complete { Ok(()) } else { Err(refusal(PUT, &response)) }
    }

    fn request(&self, method: Method, key: &str, query: &str) -> Request {
        let (name, key) = (encode(&self.name), encode(key).replace("%2F", "/"));
        // S3's certificates do not cover the host names of buckets with dots.
        let (prefix, target) = if self.aws.0.config.endpoint.is_some() || name.contains('.') {
            ("s3".to_owned(), format!("/{name}/{key}{query}"))
        } else {
            (format!("{name}.s3"), format!("/{key}{query}"))
        };
        Request::new(self.aws.endpoint(&prefix, &self.aws.machine().region), method, &target)
    }

    async fn call(&self, action: &'static str, request: Request) -> Result<Response, Error> {
        let call = Call { action, region: self.aws.machine().region.clone(), request, is_idempotent: true };
        let in_bucket = |error: Error| Error { message: format!("bucket {}: {}", self.name, error.message), ..error };
        self.aws.call(call).await.map_err(in_bucket)
    }
}

async fn read_part(path: &str, offset: u64) -> Result<Bytes, Error> {
    let part = rt::fs::read_at(path, offset, PART_BYTES).await;
    part.map(Bytes::from).map_err(|error| Error::new(PUT, "UnreadableFile", format!("{path}: {error}"), None))
}
