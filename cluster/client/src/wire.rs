//! Lists and watch events, as decoded from the API server's responses.

/// A list, or a page of it.
#[derive(Clone, Debug, PartialEq)]
pub struct List<T> {
    /// Objects in order of namespace and name.
    pub items: Vec<T>,
    /// Version of the collection at which it was listed.
    pub resource_version: i64,
    /// Token for requesting the next page, if there is one.
    pub continue_token: Option<String>,
}

impl<T> List<T> {
    pub(crate) fn map<U>(self, object: impl FnMut(T) -> U) -> List<U> {
        let Self { items, resource_version, continue_token } = self;
        List { items: items.into_iter().map(object).collect(), resource_version, continue_token }
    }
}

/// Event of a watch.
#[derive(Clone, Debug, PartialEq)]
pub enum WatchEvent<T> {
    /// The object was created, or now matches the selectors.
    Added(T),
    /// The object was changed.
    Modified(T),
    /// The object was deleted, or no longer matches the selectors. Contains its last state, with the version of the
    /// deletion.
    Deleted(T),
    /// The watch has reported everything up to this version.
    Bookmark(i64),
}

impl<T> WatchEvent<T> {
    pub(crate) fn map<U>(self, object: impl FnOnce(T) -> U) -> WatchEvent<U> {
        match self {
            WatchEvent::Added(new) => WatchEvent::Added(object(new)),
            WatchEvent::Modified(new) => WatchEvent::Modified(object(new)),
            WatchEvent::Deleted(old) => WatchEvent::Deleted(object(old)),
            WatchEvent::Bookmark(revision) => WatchEvent::Bookmark(revision),
        }
    }
}

/// Returns a version as a number, or 0 if it is not one.
pub(crate) fn revision_of(resource_version: &str) -> i64 {
    resource_version.parse().unwrap_or_default()
}
