//! Configuration files: the settings of the command line in TOML, each with the name of its flag.
//!
//! ```text
//! name = "s1"                                  # --name s1
//! max-requests-inflight = 400                  # --max-requests-inflight 400
//! server = ["s1=a:2380,a:6443", "s2=..."]      # --server s1=a:2380,a:6443 --server s2=...
//! ```
//!
//! The command line takes precedence over the file. Errors name the file and the line.

use clap::{Arg, ArgAction, Args, Command};
use serde::de::{self, Visitor};
use serde::{Deserialize, Deserializer};
use std::collections::BTreeMap;
use std::fmt::{self, Display};
use toml::Spanned;
use toml::de::{DeTable, ValueDeserializer};

/// Names of the values that need no quotes. TOML would change other text that looks like a number, such as `1.10`.
const UNQUOTED: [&str; 9] = ["BOOL", "BYTES", "DAYS", "DURATION", "MIB", "N", "RATE", "SECONDS", "SHARE"];

/// The settings of a configuration file that have not been taken yet, by the names of their flags.
#[derive(Debug, Default)]
pub struct File<'a>(BTreeMap<String, Vec<Setting<'a>>>);

impl<'a> File<'a> {
    /// Takes the setting `name`, and returns it unless its flag is given.
    pub fn one(&mut self, flag: Option<String>, name: &str) -> Option<Setting<'a>> {
        self.all(Vec::from_iter(flag), name).pop()
    }

    /// Takes the list `name`, and returns it unless its flag is given.
    pub fn all(&mut self, flags: Vec<String>, name: &str) -> Vec<Setting<'a>> {
        let listed = self.0.remove(name).unwrap_or_default();
        if flags.is_empty() { listed } else { flags.into_iter().map(Setting::flag).collect() }
    }

    /// Returns the values of all settings.
    pub fn into_values(self) -> BTreeMap<String, Vec<String>> {
        self.0.into_iter().map(|(name, list)| (name, list.into_iter().map(|it| it.value).collect())).collect()
    }

    /// Checks that all settings were taken, so that none is ignored silently.
    ///
    /// # Errors
    /// Names a setting that is left.
    pub fn finish(self) -> Result<(), String> {
        let mut left = self.0.iter().filter_map(|(name, settings)| Some((name, settings.first()?)));
        left.next().map_or(Ok(()), |(name, setting)| setting.read(|_| Err(format!("{name} works only as a flag"))))
    }
}

/// The path and the text of a configuration file.
#[derive(Debug, Default)]
pub struct Source {
    pub path: String,
    pub text: String,
}

impl Source {
    /// Parses the settings of the command whose flags are `A`.
    ///
    /// # Errors
    /// Returns the parse error, with the file and the line.
    pub fn parse<A: Args>(&self) -> Result<File<'_>, String> {
        self.parse_for(&A::augment_args(Command::new("")))
    }

    /// Like [`Self::parse`], for the flags of `command`.
    ///
    /// # Errors
    /// Same as [`Self::parse`].
    pub fn parse_for(&self, command: &Command) -> Result<File<'_>, String> {
        // The parser's messages can have several lines.
        let located = |error: toml::de::Error, byte| {
            self.at(error.span().map_or(byte, |span| span.start), &error.message().replace('\n', " "))
        };
        let flags = settable(command);
        let mut file = File::default();
        for (key, value) in DeTable::parse(&self.text).map_err(|error| located(error, 0))?.into_inner() {
            let byte = key.span().start;
            let name = key.into_inner().into_owned();
            let Some(flag) = flags.get(&*name) else {
                let names = Vec::from_iter(flags.keys().copied()).join("`, `");
                return Err(self.at(byte, &format!("unknown field `{name}`, expected one of `{names}`")));
            };
            let values = values(flag, value.into()).map_err(|error| located(error, byte))?;
            let setting = |it: Spanned<String>| Setting { from: Some((self, it.span().start)), value: it.into_inner() };
            file.0.insert(name, values.into_iter().map(setting).collect());
        }
        Ok(file)
    }

    /// Formats a message about the setting at a byte offset in the file.
    fn at(&self, byte: usize, what: &dyn Display) -> String {
        let line = self.text.get(..byte).unwrap_or_default().matches('\n').count() + 1;
        format!("{}, line {line}: {what}", self.path)
    }
}

/// Returns the flags of a command that a file can set, by name.
pub fn settable(command: &Command) -> BTreeMap<&str, &Arg> {
    let flags = command.get_arguments().filter(|flag| flag.get_action().takes_values());
    flags.filter_map(|flag| Some((flag.get_long().filter(|name| *name != "config")?, flag))).collect()
}

/// Reads the setting of a flag. It is a list if the flag can be repeated.
fn values(flag: &Arg, value: ValueDeserializer<'_>) -> Result<Vec<Spanned<String>>, toml::de::Error> {
    if matches!(flag.get_action(), ArgAction::Append) {
        return Vec::deserialize(value);
    }
    if !flag.get_value_names().unwrap_or_default().iter().any(|name| UNQUOTED.contains(&name.as_str())) {
        return Ok(vec![Spanned::deserialize(value)?]);
    }
    let scalar = Spanned::<Scalar>::deserialize(value)?;
    Ok(vec![Spanned::new(scalar.span(), scalar.into_inner().0)])
}

/// A number or a boolean, with or without quotes. It is kept as text, so that one parser serves the file and the flag.
struct Scalar(String);

impl<'de> Deserialize<'de> for Scalar {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(ScalarVisitor).map(Self)
    }
}

struct ScalarVisitor;

impl Visitor<'_> for ScalarVisitor {
    type Value = String;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a number, a boolean or a string")
    }

    fn visit_bool<E: de::Error>(self, value: bool) -> Result<String, E> {
        Ok(value.to_string())
    }

    fn visit_i64<E: de::Error>(self, value: i64) -> Result<String, E> {
        Ok(value.to_string())
    }

    fn visit_f64<E: de::Error>(self, value: f64) -> Result<String, E> {
        Ok(value.to_string())
    }

    fn visit_str<E: de::Error>(self, value: &str) -> Result<String, E> {
        Ok(value.to_owned())
    }
}

/// A setting from the command line, or from a file.
#[derive(Clone, Debug)]
pub struct Setting<'a> {
    pub value: String,
    /// The file and byte offset of the setting; `None` for the command line.
    from: Option<(&'a Source, usize)>,
}

impl Setting<'_> {
    /// Wraps a value from the command line.
    pub fn flag(value: String) -> Self {
        Self { value, from: None }
    }

    /// Parses the value with `read`.
    ///
    /// # Errors
    /// Returns the error of `read`, with the line if the setting is from a file.
    pub fn read<T, E: Display>(&self, read: impl FnOnce(&str) -> Result<T, E>) -> Result<T, String> {
        read(&self.value).map_err(|error| match self.from {
            Some((source, at)) => source.at(at, &error),
            None => error.to_string(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::args::ServerArgs;

    fn source(text: &str) -> Source {
        Source { path: "s1.toml".to_owned(), text: text.to_owned() }
    }

    fn parse_error(text: &str) -> String {
        source(text).parse::<ServerArgs>().expect_err("it is wrong")
    }

    #[test]
    fn parse_errors_include_the_line_number() {
        assert!(
            parse_error("name = \"a\"\n\nnam = \"b\"\n")
                .starts_with("s1.toml, line 3: unknown field `nam`, expected one of")
        );
        assert!(parse_error("name = 7\n").starts_with("s1.toml, line 1: invalid type: integer `7`, expected a string"));
        assert!(
            parse_error("name = \"a\"\nserver = [").starts_with("s1.toml, line 2: "),
            "{}",
            parse_error("name = \"a\"\nserver = [")
        );
    }

    #[test]
    fn an_invalid_value_from_the_file_is_reported_with_its_line() {
        let source = source("name = \"s1\"\nserver = [\n  \"good\",\n  \"bad\",\n]\n");
        let mut file = source.parse::<ServerArgs>().unwrap();
        let servers = file.all(Vec::new(), "server");
        let read = |text: &str| if text == "bad" { Err("it is bad") } else { Ok(()) };
        assert_eq!(servers[0].read(read), Ok(()));
        assert_eq!(servers[1].read(read), Err("s1.toml, line 4: it is bad".to_owned()));
        let flags = file.all(vec!["bad".to_owned()], "server");
        assert_eq!(flags[0].read(read), Err("it is bad".to_owned()));
    }

    #[test]
    fn numbers_and_booleans_need_no_quotes() {
        for (written, read) in
            [("400", "400"), ("'400'", "400"), ("30_000", "30000"), ("8e3", "8000"), ("true", "true")]
        {
            let source = source(&format!("quota-bytes = {written}"));
            let mut file = source.parse::<ServerArgs>().unwrap();
            assert_eq!(file.one(None, "quota-bytes").unwrap().value, read);
        }
        assert!(parse_error("quota-bytes = [1]").ends_with("expected a number, a boolean or a string"));
    }

    #[test]
    fn the_command_line_overrides_the_file() {
        let source = source("name = \"file\"\n");
        let name = |flag| source.parse::<ServerArgs>().unwrap().one(flag, "name").unwrap().value;
        assert_eq!(name(Some("flag".to_owned())), "flag");
        assert_eq!(name(None), "file");
    }
}
