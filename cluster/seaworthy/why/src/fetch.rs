//! The shell around the decision: performs the reads that it lacks. It sends no request but GET.

use crate::view::{Facts, Form, Read, Unseen, View, text};
use crate::{Answer, Error, Question, decide};
use api::codec::Decode;
use client::{Client, ClientConfig, Method};
use http::header::{ACCEPT, HeaderMap, HeaderValue};
use rt::task::BoxFuture;
use rt::time::{Instant, timeout};
use serde_json::Value;
use std::time::Duration;

/// Timeout of a request. Someone is waiting, and a partial answer is still of use.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Time for all reads. The remaining ones are reported as unseen.
const TOTAL_TIMEOUT: Duration = Duration::from_secs(60);
/// Objects in a page, as in kubectl.
const PAGE_SIZE: usize = 500;
/// Pages of one listing. So many pods take a few hundred megabytes.
const MAX_PAGES: usize = 40;

/// Answers a question with the rights of `config`.
///
/// # Errors
/// The kind is unknown, or the object does not exist or cannot be read.
pub fn ask(config: ClientConfig, question: Question) -> BoxFuture<'static, Result<Answer, Error>> {
    Box::pin(async move {
        let client = Client::new(ClientConfig { user_agent: "seaworthy-why".to_owned(), ..config });
        let start = Instant::now();
        let mut facts = Facts::default();
        loop {
            let (answer, lacking) = {
                let view = View::new(&facts, client::clock::wall());
                (decide(&view, &question), view.into_lacking())
            };
            if lacking.is_empty() {
                return answer;
            }
            for read in lacking {
                let result = fetch(&client, &read, &mut facts, start).await;
                facts.finish(&read, result);
            }
        }
    })
}

async fn fetch(client: &Client, read: &Read, facts: &mut Facts, start: Instant) -> Result<(), Unseen> {
    let mut token = String::new();
    for _ in 0..MAX_PAGES {
        let limit = if read.is_list { PAGE_SIZE.to_string() } else { String::new() };
        let query = client::query(&[("fieldSelector", &read.fields), ("limit", &limit), ("continue", &token)]);
        let body = match get(client, &format!("{}{query}", read.path), accept(read), start).await {
            Err(Unseen { code: 404, .. }) if !read.is_list => return Ok(()),
            body => body?,
        };
        if matches!(read.form, Form::Text) {
            return facts.add(read, String::from_utf8_lossy(&body).into());
        }
        let mut page = Value::from_json(&body).map_err(Unseen::because)?;
        if !read.is_list {
            return facts.add(read, page);
        }
        for item in page.get_mut("items").and_then(Value::as_array_mut).into_iter().flatten() {
            facts.add(read, item.take())?;
        }
        token = text(&page["metadata"]["continue"]).to_owned();
        if token.is_empty() {
            return Ok(());
        }
    }
    Err(Unseen::because(format!("there are more than {}", MAX_PAGES * PAGE_SIZE)))
}

fn accept(read: &Read) -> &'static str {
    match read.form {
        Form::Metadata if read.is_list => "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1,*/*",
        Form::Metadata => "application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1,*/*",
        Form::Typed(_) | Form::Json | Form::Text => "application/json,*/*",
    }
}

async fn get(client: &Client, path: &str, accept: &'static str, start: Instant) -> Result<Vec<u8>, Unseen> {
    if start.elapsed() >= TOTAL_TIMEOUT {
        return Err(Unseen::because(format!("the limit of {} s was reached", TOTAL_TIMEOUT.as_secs())));
    }
    let headers = HeaderMap::from_iter([(ACCEPT, HeaderValue::from_static(accept))]);
    let response = timeout(REQUEST_TIMEOUT, client.request_with(Method::GET, path, headers, Vec::new().into())).await;
    let response = response.map_err(|_| Unseen::because(format!("no response in {} s", REQUEST_TIMEOUT.as_secs())))?;
    let body = response.and_then(client::Response::success);
    body.map(Vec::from).map_err(|error| Unseen { code: error.code(), message: error.to_string() })
}
