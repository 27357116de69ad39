//! The options of a request for a log: PodLogOptions, parsed and refused as the kubelet does it.

use crate::server::query::Query;
use api::{SignedDuration, Timestamp};

/// An output stream of a container.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stream {
    Stdout,
    Stderr,
}

/// The options of a request for a log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::server) struct Options {
    /// True to continue until the container has terminated.
    pub(super) follow: bool,
    /// True for the log of the container's previous run.
    pub(super) previous: bool,
    /// True to begin each line with its time.
    pub(super) timestamps: bool,
    /// Number of lines from the end; `None` for all.
    pub(super) tail: Option<u64>,
    /// Time of the earliest lines.
    pub(super) since: Option<Timestamp>,
    /// Maximum number of bytes.
    pub(super) limit_bytes: Option<u64>,
    /// The only stream to show; `None` for all.
    pub(super) stream: Option<Stream>,
}

/// The response to an invalid request: status code and text.
pub(super) type Refusal = (u16, &'static str);

const NOT_DECODED: Refusal = (400, "{\"message\": \"Unable to decode query.\"}");
const INVALID: Refusal = (422, "{\"message\": \"Invalid request.\"}");

impl Options {
    /// Parses the parameters of a request that was made at `now`.
    pub(super) fn parse(query: &Query, now: Timestamp) -> Result<Self, Refusal> {
        let number = |name: &str, least: i64| match query.first(name).map(str::parse::<i64>) {
            None => Ok(None),
            Some(Err(_)) => Err(NOT_DECODED),
            Some(Ok(number)) => match u64::try_from(number) {
                Ok(unsigned) if number >= least => Ok(Some(unsigned)),
                Ok(_) | Err(_) => Err(INVALID),
            },
        };
        // `tail` is the older name of `tailLines`.
        let tail = match query.first("tail") {
            Some("all") => None,
            Some(_) => number("tail", 0)?,
            None => number("tailLines", 0)?,
        };
        let stream = match query.first("stream") {
            None | Some("" | "All") => None,
            Some("Stdout") => Some(Stream::Stdout),
            Some("Stderr") => Some(Stream::Stderr),
            Some(_) => return Err(INVALID),
        };
        let since_time = match query.first("sinceTime").filter(|text| !text.is_empty()) {
            Some(text) => Some(text.parse::<Timestamp>().map_err(|_| NOT_DECODED)?),
            None => None,
        };
        let since_seconds = number("sinceSeconds", 1)?;
        if (since_time.is_some() && since_seconds.is_some()) || (tail.is_some() && stream.is_some()) {
            return Err(INVALID);
        }
        let ago = |seconds: u64| {
            let ago = SignedDuration::from_secs(i64::try_from(seconds).unwrap_or(i64::MAX));
            now.checked_sub(ago).unwrap_or(Timestamp::MIN)
        };
        Ok(Self {
            follow: query.flag("follow"),
            previous: query.flag("previous"),
            timestamps: query.flag("timestamps"),
            tail,
            since: since_time.or(since_seconds.map(ago)),
            limit_bytes: number("limitBytes", 1)?,
            stream,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(query: &str) -> Result<Options, u16> {
        let now = "2026-01-01T00:01:00Z".parse().unwrap();
        Options::parse(&Query::parse(query).unwrap(), now).map_err(|(code, _)| code)
    }

    #[test]
    fn options_are_read_as_the_kubelet_reads_them() {
        let since = Some("2026-01-01T00:00:30Z".parse().unwrap());
        let options = Options { follow: true, tail: Some(5), since, ..Options::default() };
        assert_eq!(check("follow=true&tailLines=5&sinceSeconds=30"), Ok(options.clone()));
        assert_eq!(check("follow=1&tail=5&sinceTime=2026-01-01T01:00:30%2B01:00"), Ok(options));
        assert_eq!(check("tail=all&follow=false"), Ok(Options::default()));
        let stderr = Options { stream: Some(Stream::Stderr), limit_bytes: Some(9), ..Options::default() };
        assert_eq!(check("stream=Stderr&limitBytes=9"), Ok(stderr));
    }

    #[test]
    fn invalid_options_are_rejected() {
        for (query, code) in [
            ("tailLines=x", 400),
            ("sinceTime=yesterday", 400),
            ("tailLines=-1", 422),
            ("limitBytes=0", 422),
            ("sinceSeconds=0", 422),
            ("sinceSeconds=1&sinceTime=2026-01-01T00:00:00Z", 422),
            ("stream=Stdout&tailLines=1", 422),
            ("stream=stdout", 422),
        ] {
            assert_eq!(check(query), Err(code), "{query}");
        }
    }
}
