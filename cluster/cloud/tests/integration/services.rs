//! S3, ECR, STS and spot notices.

use crate::mock::{Mock, Request, reply};
use crate::{refusal, scripted};
use cloud::aws::{Aws, Proof};
use cloud::{Cloud, ErrorKind};
use expect_test::expect;

fn summary(requests: &[Request]) -> String {
    let line = |request: &Request| {
        let header = |name| Some(format!(" {name}={}", request.headers.get(name)?));
        let headers: String = ["range", "if-none-match", "content-length"].into_iter().filter_map(header).collect();
        format!("{}{headers}\n", request.line)
    };
    requests.iter().map(line).collect()
}

#[test]
fn an_object_is_absent_or_taken_only_if_s3_says_so() {
    let page = |content| reply(200, &format!("<ListBucketResult>{content}</ListBucketResult>"));
    let responses = [
        refusal(404, "NoSuchKey"),
        refusal(404, "NoSuchBucket"),
        reply(200, ""),
        refusal(409, "ConditionalRequestConflict"),
        refusal(412, "PreconditionFailed"),
        reply(206, "cd"),
        refusal(416, "InvalidRange"),
        page("<IsTruncated>true</IsTruncated><NextContinuationToken>a=</NextContinuationToken>"),
        page("<IsTruncated>false</IsTruncated><Contents><Key>a/&amp;</Key><Size>4</Size></Contents>"),
        reply(204, ""),
    ];
    let requests = scripted(&responses, async |aws| {
        let bucket = aws.bucket("data");
        assert_eq!(bucket.get("a/b c+").await, Ok(None));
        assert_eq!(bucket.get("k").await.unwrap_err().message, "bucket data: No.");
        assert_eq!(bucket.create("k", "".into()).await, Ok(true));
        assert_eq!(bucket.create("k", "abcd".into()).await, Ok(false));
        assert_eq!(bucket.get_range("k", 2, 2).await.unwrap(), "cd");
        assert_eq!(bucket.get_range("k", 4, 2).await.unwrap(), "");
        assert_eq!(bucket.list("a/").await.unwrap(), ["a/&"]);
        bucket.delete("k").await.unwrap();
    });
    expect![[r#"
        GET /data/a/b%20c%2B
        GET /data/k
        PUT /data/k if-none-match=* content-length=0
        PUT /data/k if-none-match=* content-length=4
        PUT /data/k if-none-match=* content-length=4
        GET /data/k range=bytes=2-3
        GET /data/k range=bytes=4-5
        GET /data/?list-type=2&prefix=a%2F
        GET /data/?list-type=2&prefix=a%2F&continuation-token=a%3D
        DELETE /data/k
    "#]]
    .assert_eq(&summary(&requests));
}

#[test]
fn an_upload_that_fails_with_status_200_is_aborted() {
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let path = format!("{}/upload", dir.path().display());
    std::fs::write(&path, vec![b'a'; (8 << 20) + 1]).unwrap();
    let begun = reply(200, "<InitiateMultipartUploadResult><UploadId>u</UploadId></InitiateMultipartUploadResult>");
    let done = reply(200, "<CompleteMultipartUploadResult><ETag>t</ETag></CompleteMultipartUploadResult>");
    let parts = &[begun, reply(200, ""), reply(200, "")][..];
    let responses = [parts, &[done], parts, &[refusal(200, "InternalError"), reply(204, "")]].concat();
    let requests = scripted(&responses, async |aws| {
        aws.bucket("data").upload("k", &path).await.unwrap();
        assert_eq!(aws.bucket("data").upload("k", &path).await.unwrap_err().code, "InternalError");
    });
    expect![[r#"
        POST /data/k?uploads content-length=0
        PUT /data/k?uploadId=u&partNumber=1 content-length=8388608
        PUT /data/k?uploadId=u&partNumber=2 content-length=1
        POST /data/k?uploadId=u content-length=233
        DELETE /data/k?uploadId=u
    "#]]
    .assert_eq(&summary(&requests[4..]));
}

#[test]
fn a_login_comes_from_the_region_of_the_registry_and_is_cached() {
    let denied = reply(400, r#"{"__type": "com.amazon.coral.service#AccessDeniedException", "Message": "No."}"#);
    let granted = reply(200, r#"{"authorizationData": [{"authorizationToken": "QVdTOmE6Yg==", "expiresAt": 1.4E9}]}"#);
    let requests = scripted(&[denied, granted], async |aws| {
        let login = async || aws.registry_login("210987654321.dkr.ecr.us-east-2.amazonaws.com").await;
        assert_eq!(login().await.err().unwrap().kind, ErrorKind::Denied);
        assert_eq!(login().await.unwrap().unwrap().username, "AWS");
        assert_eq!(login().await.unwrap().unwrap().password, "a:b");
        assert!(aws.registry_login("registry.example").await.unwrap().is_none());
    });
    assert!(requests[1].headers["authorization"].contains("/us-east-2/ecr/aws4_request"));
}

#[test]
fn a_proof_names_the_session_of_a_role() {
    let identity = |arn| {
        let result = format!("<GetCallerIdentityResult><Arn>{arn}</Arn></GetCallerIdentityResult>");
        reply(200, &format!("<GetCallerIdentityResponse>{result}</GetCallerIdentityResponse>"))
    };
    let responses = ["arn:aws:sts::1:assumed-role/node/i-1", "arn:aws:iam::1:user/node/i-1"].map(identity);
    let requests = scripted(&responses, async |aws| {
        let token = aws.prove().await.unwrap();
        let session = aws.verify(&Proof::parse(&token).unwrap()).await.unwrap();
        assert_eq!([session.account, session.role, session.name], ["1", "node", "i-1"]);
        assert_eq!(aws.verify(&Proof::parse(&token).unwrap()).await.unwrap_err().code, "NotARole");
        for wrong in ["", "aws1::::", &token.replace("KEY1", "KEY1, a=b"), &token.repeat(100)] {
            assert!(Proof::parse(wrong).is_none());
        }
    });
    let Request { headers, body, .. } = &requests[0];
    assert_eq!(body, "Action=GetCallerIdentity&Version=2011-06-15");
    assert_eq!([&headers["x-seaworthy-cluster"], &headers["x-amz-security-token"]], ["shop", "hush+/="]);
    assert!(headers["authorization"].contains(";x-seaworthy-cluster, Signature="));
}

#[test]
fn a_spot_notice_is_read_even_after_the_session_has_expired() {
    let notice = reply(200, r#"{"action": "terminate", "time": "2017-09-18T08:22:00Z"}"#);
    let mut responses = [reply(404, ""), reply(401, ""), notice].into_iter();
    let mock = Mock::start(move |request| request.line.ends_with("/spot/instance-action").then(|| responses.next())?);
    simulator::block_on(async {
        let aws = Aws::connect(mock.await.config()).await.unwrap();
        assert_eq!(aws.spot_notice().await, Ok(None));
        assert_eq!(aws.spot_notice().await.unwrap().unwrap().unix_ns, 1_505_722_920_000_000_000);
    });
}
