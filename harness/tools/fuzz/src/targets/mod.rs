//! The parsers under test, each with valid samples and the properties that hold for any input.

mod cel;
mod certificate_request;
mod cron;
mod dns;
mod jsonpath;
mod jwt;
mod objects;
mod patch;
mod selector;
mod streams;

/// A format with a parser in this project.
#[derive(Clone, Copy, Debug, clap::ValueEnum)]
pub enum Format {
    Protobuf,
    Yaml,
    Cel,
    Dns,
    Jwt,
    Websocket,
    Spdy,
    Selector,
    Patch,
    Jsonpath,
    Cron,
    CertificateRequest,
}

impl Format {
    /// Returns the inputs with which a search begins.
    pub fn samples(self) -> Vec<Vec<u8>> {
        match self {
            Format::Protobuf => objects::protobuf_samples(),
            Format::Yaml => objects::yaml_samples(),
            Format::Cel => cel::samples(),
            Format::Dns => dns::samples(),
            Format::Jwt => jwt::samples(),
            Format::Websocket => streams::websocket_samples(),
            Format::Spdy => streams::spdy_samples(),
            Format::Selector => selector::samples(),
            Format::Patch => patch::samples(),
            Format::Jsonpath => jsonpath::samples(),
            Format::Cron => cron::samples(),
            Format::CertificateRequest => certificate_request::samples(),
        }
    }

    /// Parses an input, and panics if a property does not hold. Returns the parser's error, or `ok` and a summary.
    pub fn check(self, input: &[u8]) -> String {
        let outcome = match self {
            Format::Protobuf => objects::check_protobuf(input),
            Format::Yaml => objects::check_yaml(input),
            Format::Cel => cel::check(input),
            Format::Dns => dns::check(input),
            Format::Jwt => jwt::check(input),
            Format::Websocket => streams::check(streams::WEBSOCKET, input),
            Format::Spdy => streams::check(streams::SPDY, input),
            Format::Selector => selector::check(input),
            Format::Patch => patch::check(input),
            Format::Jsonpath => jsonpath::check(input),
            Format::Cron => cron::check(input),
            Format::CertificateRequest => certificate_request::check(input),
        };
        outcome.map_or_else(|error| error.to_string(), |summary| format!("ok {summary}"))
    }
}

/// A summary of an accepted input, or the parser's error. Avoids `anyhow`, which may capture a backtrace for each of
/// millions of errors.
type Outcome = Result<String, Box<dyn std::error::Error>>;
