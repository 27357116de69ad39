//! Reads the clock of another machine, even if its certificate is not valid by the local clock.

use client::{Client, ClientConfig, JSON, Method, Response};
use remedy::Remedy;
use rt::net::TcpStream;
use rt::time::{Timestamp, timeout};
use rt::tls::ClientTls;
use std::io::ErrorKind;
use std::time::Duration;

/// Maximum tolerated clock skew. It is less than the five minutes by which signers backdate certificates.
pub(crate) const MAX_SKEW_SECONDS: i64 = 180;

/// Timeout of a handshake, and of a request that a server serves from memory.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The reason why the handshake with a running server failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Unverified {
    /// Its certificate is not yet or no longer valid by this machine's clock.
    Validity,
    /// Its certificate is from another authority or for another name. Holds the error.
    Identity(String),
}

/// Returns why the server at `address` cannot be verified. Returns `None` if it can, or if it does not respond.
pub(crate) async fn unverified(address: &str, tls: &ClientTls) -> Option<Unverified> {
    let error = timeout(TIMEOUT, TcpStream::connect_secured(address, tls)).await.ok()?.err()?;
    if rt::tls::is_outside_validity(&error) {
        return Some(Unverified::Validity);
    }
    (error.kind() == ErrorKind::InvalidData).then(|| Unverified::Identity(error.to_string()))
}

/// Returns the seconds by which the clock of the API server at `address` is ahead of this machine's. The request has no
/// credentials and the server is not verified, so the result is only fit for messages.
pub(crate) async fn probe(address: &str) -> Option<i64> {
    let tls = ClientTls::without_verification().ok()?;
    let client = Client::new(ClientConfig { tls, ..ClientConfig::new(vec![address.to_owned()], "seaworthy-probe") });
    offset(&client.with_limits(TIMEOUT, 1).request(Method::GET, "/version", JSON, Vec::new().into()).await.ok()?)
}

/// Returns the seconds by which the sender of a response that has just arrived is ahead of this machine's clock.
pub(crate) fn offset(response: &Response) -> Option<i64> {
    Some(parse_date(response.headers.get("date")?.to_str().ok()?)? - Timestamp::now().unix_ns / 1_000_000_000)
}

fn parse_date(text: &str) -> Option<i64> {
    let time = api::Timestamp::strptime("%a, %d %b %Y %H:%M:%S %z", text.replace("GMT", "+0000"));
    time.ok().map(api::Timestamp::as_second)
}

/// Formats an offset as a phrase such as `3 hours behind`, to be followed by the name of another clock.
pub(crate) fn describe(offset_seconds: i64) -> String {
    let seconds = offset_seconds.unsigned_abs();
    // A unit is used once the offset is about twice as large.
    let units = [(86_400, "days"), (3_600, "hours"), (60, "minutes")];
    let (size, unit) = units.into_iter().find(|(size, _)| 2 * seconds >= 3 * size).unwrap_or((1, "seconds"));
    format!("{} {unit} {}", (seconds + size / 2) / size, if offset_seconds < 0 { "behind" } else { "ahead of" })
}

/// Returns the message for a command whose connection to `server` fails because of a clock.
pub(crate) fn mismatch(server: &str, offset_seconds: Option<i64>) -> String {
    let cause = match offset_seconds.filter(|offset| offset.abs() > MAX_SKEW_SECONDS) {
        Some(offset) => format!("the clock of {server} is {} this machine's", describe(offset)),
        None => format!("the certificate of {server} is not valid by this machine's clock"),
    };
    format!("{cause}; {}", Remedy::CorrectClock)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_date_header_has_seconds() {
        assert_eq!(["Fri, 02 Jan 1970 00:00:07 GMT", "soon"].map(parse_date), [Some(86_407), None]);
    }

    #[test]
    fn offsets_are_rounded() {
        assert_eq!(
            [-10_799, 200, 3_400 * 86_400, 0].map(describe),
            ["3 hours behind", "3 minutes ahead of", "3400 days ahead of", "0 seconds ahead of"]
        );
    }
}
