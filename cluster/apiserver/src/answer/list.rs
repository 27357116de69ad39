//! Reads of one object, or of a collection page by page from one revision.
//!
//! The continue token of a page names the revision of the list and the key at which the page ended. So any server can
//! return the next page: the store's tree still has that revision unless it is compacted.

use crate::changes::facts::Selector;
use crate::changes::placement::NODE_FIELD;
use crate::core::Core;
use crate::model;
use crate::reply::items::{Item, ItemReader};
use crate::reply::list::List;
use crate::reply::{Reply, render};
use crate::request::accept::Form;
use crate::request::query::{AskedVersion, ListOptions, VersionMatch};
use crate::request::route::Target;
use crate::request::shares::Steps;
use crate::storage::encryption::is_encrypted;
use crate::storage::keys;
use crate::storage::stored::{Stored, write};
use api::core::v1::Pod;
use api::{Status, kinds};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use crd::Conversion;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use std::sync::Arc;
use store::mvcc::{Span, Tree};
use store::{KeyValue, RefusedKind};

/// Upstream's message when the remaining pages of a list are compacted.
const PAGES_GONE: &str = "The provided continue parameter is too old to display a consistent list result. You can \
                          start a new list without the continue parameter, or use the continue token in this response \
                          to retrieve the remainder of the results. Continuing with the provided token results in an \
                          inconsistent list - objects that were created, modified, or deleted between the time the \
                          first chunk was returned and now may show up in the list.";

/// Upstream's message when a version is compacted.
const VERSION_GONE: &str = "The resourceVersion for the provided list is too old.";

/// Stored bytes after which a page ends before its `limit`, as the API allows. A client can then hold any page, and
/// repeats little after a failure. It suffices for 500 objects of 32 KiB.
const PAGE_BYTES: usize = 16 << 20;

/// A continue token. The format extends upstream's; clients return it unchanged.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Token {
    v: String,
    /// Revision of the list; −1 for the current one.
    rv: i64,
    /// First key of the next page, without the collection's prefix.
    start: String,
    /// Number of objects from `start` on, so that only the first page has to count them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    remaining: Option<usize>,
}

const TOKEN_VERSION: &str = "meta.k8s.io/v1";

/// A page of a list.
#[derive(Debug)]
pub struct Page {
    /// Objects in order of namespace and name.
    pub items: Vec<Item>,
    /// Revision of the list.
    pub revision: i64,
    /// Continue token for the next page; empty for the last one.
    pub token: String,
    /// Number of objects on later pages, if known.
    pub remaining: Option<usize>,
}

impl Core {
    /// Returns the tree to read this version from.
    ///
    /// # Errors
    /// 503 if the store is unavailable, 504 for a version that it has not reached yet.
    pub async fn tree_for(&self, version: AskedVersion) -> Result<Tree, Status> {
        let wanted = match version {
            AskedVersion::Any => return Ok(self.store.latest()),
            AskedVersion::Current => 0,
            AskedVersion::At(wanted) => wanted,
        };
        let local = self.store.latest();
        if wanted > 0 && local.revision() >= wanted {
            return Ok(local);
        }
        let tree = self.store.tree().await.map_err(crate::storage::store::status)?;
        if tree.revision() < wanted {
            return Err(too_large(wanted, tree.revision()));
        }
        Ok(tree)
    }

    /// Handles a get request.
    ///
    /// # Errors
    /// The status for the client.
    pub async fn get(&self, target: &Target, version: AskedVersion, form: Form) -> Result<Reply, Status> {
        let tree = self.tree_for(version).await?;
        let stored = self.find(&tree, target)?.ok_or_else(|| Status::not_found(&target.resource, &target.name))?;
        self.reply(200, target, stored, form).await
    }

    /// Handles a list request.
    ///
    /// # Errors
    /// The status for the client.
    pub async fn list(&self, target: &Target, options: &ListOptions, form: Form) -> Result<Reply, Status> {
        let page = match self.page(target, options).await {
            Ok(page) => page,
            Err(Failed::Status(status)) => return Err(status),
            Err(Failed::PagesGone(token)) => {
                let mut body = Status::expired(PAGES_GONE).body();
                body.metadata.continue_ = Some(token);
                return Ok(Reply::value(410, &body));
            }
        };
        // An empty list gets no warning, so that `kubectl get all` does not warn about unused kinds.
        let warning = kinds::stored_only(&target.resource).filter(|_| !page.items.is_empty());
        Ok(self.reply_list(target, page, form).with_warnings(warning.as_slice()))
    }

    /// Returns the response with a page, in the requested form.
    pub(crate) fn reply_list(&self, target: &Target, page: Page, form: Form) -> Reply {
        Reply::list(List::new(self.item_reader(target), form, list_metadata(&page), page.items, self.now()))
    }

    pub(crate) fn item_reader(&self, target: &Target) -> ItemReader {
        let (encryption, messages) = (self.config.encryption.clone(), Arc::clone(&self.messages));
        ItemReader { target: target.clone(), encryption, messages }
    }

    /// Returns the objects of a collection that `options` select.
    ///
    /// # Errors
    /// The status for the client.
    pub async fn selected(&self, target: &Target, options: &ListOptions) -> Result<Vec<Stored>, Status> {
        match self.page(target, options).await {
            Ok(page) => {
                let reader = self.item_reader(target);
                page.items.iter().map(|item| reader.open(item)).collect()
            }
            Err(Failed::Status(status)) => Err(status),
            Err(Failed::PagesGone(_)) => Err(Status::expired(PAGES_GONE)),
        }
    }

    /// Returns a page of a list.
    async fn page(&self, target: &Target, options: &ListOptions) -> Result<Page, Failed> {
        model::check_fields(target, &options.fields)?;
        let token = if options.page.is_empty() { None } else { Some(read_token(&options.page)?) };
        if token.is_some() && matches!(options.version, AskedVersion::At(_)) {
            let why = "specifying resource version is not allowed when using continue";
            return Err(Status::bad_request(why).into());
        }
        let exact = match (options.version, options.version_match) {
            (AskedVersion::At(at), VersionMatch::Exact) => at,
            // This is upstream's older rule: with a limit, a version means exactly that one.
            (AskedVersion::At(at), VersionMatch::Unset) if options.limit > 0 => at,
            _ => 0,
        };
        let revision = token.as_ref().map_or(exact, |token| token.rv.max(0));
        // A token's revision was current once, so this server only has to catch up with it.
        let version = if revision > 0 { AskedVersion::At(revision) } else { options.version };
        let tree = self.tree_for(version).await?;
        let (first, end) = span(target, options);
        let first = token.as_ref().map_or(first, |token| {
            let (collection, _) = keys::collection(&target.resource, &target.namespace);
            [&collection[..], token.start.as_bytes()].concat().into()
        });
        let listed = if revision > 0 { revision } else { tree.revision() };
        let (span, selector) = (Span::new(first, end), Selector::of(options));
        let mut page = Page { items: Vec::new(), revision: listed, token: String::new(), remaining: None };
        let mut selected: Vec<KeyValue> = Vec::new();
        let mut bytes = 0;
        {
            tree.check_revision(revision).map_err(|kind| gone(kind, token.as_ref()))?;
            let spans = self.narrow(&tree, target, options, span, listed);
            let mut kvs: Box<dyn Iterator<Item = &KeyValue> + Send> =
                Box::new(spans.iter().flat_map(|span| tree.at(span, revision).expect("the revision was checked")));
            let mut steps = Steps::default();
            while let Some(kv) = kvs.next() {
                steps.pass(kv.value.len()).await;
                let is_full = options.limit > 0 && (selected.len() == options.limit || bytes >= PAGE_BYTES);
                if is_full && options.selects_all() {
                    let counted = token.as_ref().and_then(|token| token.remaining?.checked_sub(selected.len()));
                    page.remaining = counted.or_else(|| Some(1 + kvs.by_ref().count()));
                } else if self.select(target, &selector, revision, kv)?.is_none() {
                    continue;
                }
                if is_full {
                    page.token = next_token(target, selected.last(), &page);
                    break;
                }
                bytes += kv.value.len();
                selected.push(options.shown(kv, listed));
            }
        }
        drop(tree);
        page.items = self.items_of(target, options, selected).await?;
        Ok(page)
    }

    /// Returns the parts of `span`, in order, that can have selected objects at `revision`.
    pub(crate) fn narrow(
        &self,
        tree: &Tree,
        target: &Target,
        options: &ListOptions,
        span: Span,
        revision: i64,
    ) -> Vec<Span> {
        let node = options.fields.exact(NODE_FIELD).filter(|node| !node.is_empty() && target.resource.is::<Pod>());
        let on_node = || node.and_then(|node| rt::lock(&self.placement).candidates(&*self.store, node, revision));
        match options.only_served.then(|| self.hub.certificates(tree, revision)).or_else(on_node) {
            Some(keys) => {
                keys.into_iter().filter(|key| span.contains(key)).map(|key| Span::new(key, Bytes::new())).collect()
            }
            None => vec![span],
        }
    }

    /// Applies the selectors of custom fields, and calls conversion webhooks, whose failure must fail the request.
    pub(crate) async fn items_of(
        &self,
        target: &Target,
        options: &ListOptions,
        kvs: Vec<KeyValue>,
    ) -> Result<Vec<Item>, Status> {
        let items: Vec<Item> =
            if target.custom.as_ref().is_some_and(|it| it.kind.definition.conversion != Conversion::None) {
                let stored = kvs.iter().map(|kv| Stored::of(&target.resource, kv)).collect();
                self.present(target, stored).await?.into_iter().map(Item::Presented).collect()
            } else {
                kvs.into_iter().map(Item::Raw).collect()
            };
        if options.custom_fields.is_empty() {
            return Ok(items);
        }
        let reader = self.item_reader(target);
        let mut steps = Steps::default();
        let mut selected = Vec::new();
        for item in items {
            steps.pass(item.bytes()).await;
            selected.extend(options.selects_custom(target, &reader.open(&item)?).then_some(item));
        }
        Ok(selected)
    }

    /// Returns the object in `kv` if it matches. `revision` is that of the list, or 0 for the latest.
    ///
    /// # Errors
    /// 500 if it cannot be read, so that a list fails before its first byte.
    pub(crate) fn select(
        &self,
        target: &Target,
        selector: &Selector,
        revision: i64,
        kv: &KeyValue,
    ) -> Result<Option<Stored>, Status> {
        // Helm selects a few of many large Secrets, and the others need not be decrypted.
        if is_encrypted(kv)
            && self.facts.cached(&kv.key, kv.mod_revision).is_some_and(|facts| !selector.matches(&facts))
        {
            return Ok(None);
        }
        let stored = self.config.encryption.open(&target.resource, kv)?;
        let matches = selector.is_empty() || self.matches(selector, revision, &kv.key, &stored);
        if matches {
            stored.check_format()?;
        }
        Ok(matches.then_some(stored))
    }

    fn matches(&self, selector: &Selector, revision: i64, key: &Bytes, stored: &Stored) -> bool {
        if revision == 0 {
            self.facts.matches(selector, key, stored)
        } else if let Some(facts) = self.facts.cached(key, stored.revision) {
            selector.matches(&facts)
        } else {
            // Old states must not replace current ones in the cache.
            crate::changes::facts::Facts::read(stored).is_ok_and(|facts| selector.matches(&facts))
        }
    }

    /// Returns the response with one object, in the requested form.
    ///
    /// # Errors
    /// 500 if the object cannot be read.
    pub async fn reply(&self, code: u16, target: &Target, stored: Stored, form: Form) -> Result<Reply, Status> {
        let stored = self.present_one(target, stored).await?;
        Ok(Reply::json(code, render::document(target, &stored, form, true, self.now())?))
    }
}

/// The reason why there is no page.
enum Failed {
    Status(Status),
    /// The list's revision is compacted. This token continues the list at the current revision.
    PagesGone(String),
}

impl From<Status> for Failed {
    fn from(status: Status) -> Self {
        Failed::Status(status)
    }
}

fn gone(kind: RefusedKind, token: Option<&Token>) -> Failed {
    match (kind, token) {
        (RefusedKind::Compacted(_), Some(token)) => {
            mark::sometimes!("pages of a list were compacted");
            Failed::PagesGone(write_token(-1, &token.start, None))
        }
        (RefusedKind::Compacted(_), None) => Failed::Status(Status::expired(VERSION_GONE)),
        (kind, _) => Failed::Status(crate::storage::store::status(kind.into())),
    }
}

/// Returns status 504, with upstream's message, for a version that the store has not reached yet.
pub fn too_large(wanted: i64, current: i64) -> Status {
    let message = format!("Timeout: Too large resource version: {wanted}, current: {current}");
    let mut status = Status::timeout(message).cause("ResourceVersionTooLarge", "Too large resource version", "");
    status.details.retry_after_seconds = Some(1);
    status
}

/// Returns the range of keys for a list or watch: a single key if a field selector gives the name.
pub fn span(target: &Target, options: &ListOptions) -> (Bytes, Bytes) {
    let placed = !target.resource.namespaced || !target.namespace.is_empty();
    match options.fields.exact("metadata.name").filter(|name| placed && !name.is_empty()) {
        Some(name) => (keys::object(&target.resource, &target.namespace, name), Bytes::new()),
        None => keys::collection(&target.resource, &target.namespace),
    }
}

/// Returns the token for the page after `last`.
fn next_token(target: &Target, last: Option<&KeyValue>, page: &Page) -> String {
    let (collection, _) = keys::collection(&target.resource, &target.namespace);
    let last = last.and_then(|kv| kv.key.strip_prefix(&collection[..])).unwrap_or_default();
    // The smallest key after `last`.
    write_token(page.revision, &format!("{}\0", String::from_utf8_lossy(last)), page.remaining)
}

fn write_token(rv: i64, start: &str, remaining: Option<usize>) -> String {
    let token = Token { v: TOKEN_VERSION.to_owned(), rv, start: start.to_owned(), remaining };
    let mut json = Vec::new();
    write(&token, &mut json);
    URL_SAFE_NO_PAD.encode(json)
}

fn read_token(text: &str) -> Result<Token, Status> {
    let decoded = URL_SAFE_NO_PAD.decode(text.trim_end_matches('=')).ok();
    let token = decoded.and_then(|json| serde_json::from_slice::<Token>(&json).ok());
    token
        .filter(|token| token.v == TOKEN_VERSION && token.rv != 0 && !token.start.is_empty())
        .ok_or_else(|| Status::bad_request("continue key is not valid: it was not issued by this API server"))
}

/// Returns the metadata of a list.
fn list_metadata(page: &Page) -> Map<String, Value> {
    let mut metadata = Map::new();
    metadata.insert("resourceVersion".to_owned(), page.revision.to_string().into());
    if !page.token.is_empty() {
        metadata.insert("continue".to_owned(), page.token.clone().into());
    }
    if let Some(remaining) = page.remaining.filter(|_| !page.token.is_empty()) {
        metadata.insert("remainingItemCount".to_owned(), remaining.into());
    }
    metadata
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_round_trip_and_invalid_ones_are_refused() {
        let token = read_token(&write_token(7, "a/b\0", None)).unwrap();
        assert_eq!(token, Token { v: TOKEN_VERSION.to_owned(), rv: 7, start: "a/b\0".to_owned(), remaining: None });
        for foreign in ["x", "", "e30", &URL_SAFE_NO_PAD.encode(br#"{"v":"meta.k8s.io/v2","rv":1,"start":"a"}"#)] {
            assert_eq!(read_token(foreign).unwrap_err().code, 400);
        }
    }
}
