//! Splits files into objects, and finds the lines of their fields.

use super::{InputError, MAX_BYTES, Options, SNAPSHOT_KIND, SNAPSHOT_VERSION, Snapshot, Source, text};
use crate::application::{Manifest, Mistake, Origin, Placed};
use crate::outcome::Unjudged;
use api::codec::Encode;
use api::yaml::{self, DuplicateKey, YamlError};
use saphyr_parser::{Event, Parser};
use serde::Deserialize;
use serde_json::Value;
use std::collections::BTreeMap;
use std::rc::Rc;

/// Limit on the values of a YAML document, with aliases expanded: enough for a list of as many pods as a drill takes.
const MAX_VALUES: usize = 3_000_000;

/// An object of the input.
pub(super) struct Document {
    pub manifest: Manifest,
    /// The source text, and the object's path in it if the text is a list.
    place: Option<(Rc<Part>, String)>,
}

impl Document {
    /// Wraps an object that is in no file.
    pub fn of(object: Value) -> Self {
        Self { manifest: Manifest { object, origin: None }, place: None }
    }

    /// Returns an error at the line of a field such as `spec.ports[0].name`, or of its closest parent in the text.
    pub fn error(&self, field: &str, why: &str) -> InputError {
        let title = self.manifest.title();
        let parts: Vec<&str> = [title.trim(), field, why].into_iter().filter(|part| !part.is_empty()).collect();
        let Some((part, path)) = &self.place else { return InputError(parts.join(": ")) };
        let wanted = format!("{path}{}.", field.replace('[', ".").replace(']', ""));
        let line = part.lines(|path| wanted.starts_with(path)).into_values().next_back();
        part.error(line.unwrap_or(1), &parts.join(": "))
    }
}

/// Returns the objects of all files. Adds the other fields of saved snapshots to `snapshot`.
pub(super) fn read(sources: &[Source], snapshot: &mut Snapshot) -> Result<Vec<Document>, InputError> {
    let (mut documents, mut expanded_bytes) = (Vec::new(), 0);
    for Source { name, bytes } in sources {
        let text = decode(name, bytes)?;
        let mut parts = split(name, &text).peekable();
        let mut first = parts.next();
        if let Some(preamble) = first.take_if(|it| it.is_preamble() && parts.peek().is_some()) {
            snapshot.assumptions.push(format!("The text at {} is not a manifest, and is skipped.", preamble.origin(1)));
        }
        for part in first.into_iter().chain(parts) {
            let value = part.parse(&mut snapshot.assumptions)?;
            expanded_bytes += value.to_json().len();
            if expanded_bytes > MAX_BYTES {
                return Err(InputError::too_large(name));
            }
            unpack(&Rc::new(part), value, &mut documents, snapshot)?;
        }
    }
    Ok(documents)
}

/// Returns the text of a file with Unix line ends and without byte order marks, which `cat` also leaves between files.
pub(super) fn decode(name: &str, bytes: &[u8]) -> Result<String, InputError> {
    let text = yaml::text(bytes).ok().filter(|text| !text.contains('\0'));
    let text =
        text.ok_or_else(|| InputError(format!("{name}: not a text in UTF-8; unpack it, or save it as UTF-8")))?;
    Ok(text.replace('\u{feff}', "").replace("\r\n", "\n").replace('\r', "\n"))
}

/// One YAML document or JSON value of a file.
struct Part {
    file: String,
    lines_before: usize,
    text: String,
    /// The path in Helm's `# Source:` comment.
    template: Option<String>,
}

/// Splits a file at YAML's document markers and between JSON values. Skips parts without content.
fn split<'a>(file: &'a str, mut rest: &'a str) -> impl Iterator<Item = Part> {
    let mut lines_before = 0;
    let parts = std::iter::from_fn(move || {
        let (text, after) = rest.split_at(json_length(rest).unwrap_or_else(|| yaml_length(rest)));
        let content = if is_marker(text) { &text[3..] } else { text };
        let mut comments = content.lines().take_while(|line| line.trim().is_empty() || line.starts_with('#'));
        let template = comments.find_map(|line| line.strip_prefix("# Source: ")).map(|it| it.trim().to_owned());
        let part = Part { file: file.to_owned(), lines_before, text: content.to_owned(), template };
        lines_before += text.matches('\n').count();
        rest = after;
        (!text.is_empty()).then_some(part)
    });
    parts.filter(|part| part.text.lines().map(str::trim).any(|line| !line.is_empty() && !line.starts_with(['#', '%'])))
}

fn json_length(text: &str) -> Option<usize> {
    let mut values = serde_json::Deserializer::from_str(text).into_iter::<serde::de::IgnoredAny>();
    (text.trim_start().starts_with(['{', '[']) && values.next()?.is_ok()).then(|| values.byte_offset())
}

fn yaml_length(text: &str) -> usize {
    text.match_indices('\n').map(|(at, _)| at + 1).find(|at| is_marker(&text[*at..])).unwrap_or(text.len())
}

fn is_marker(text: &str) -> bool {
    let after = text.strip_prefix("---").or_else(|| text.strip_prefix("..."));
    after.is_some_and(|after| after.is_empty() || after.starts_with([' ', '\t', '\n', '#']))
}

impl Part {
    fn origin(&self, line: usize) -> Origin {
        Origin { file: self.file.clone(), line: self.lines_before + line, template: self.template.clone() }
    }

    /// Returns whether this is a tool's message, such as Helm's `Pulled:` line, and not a manifest with a mistake.
    fn is_preamble(&self) -> bool {
        !["apiVersion", "kind:", "kind\"", "metadata", "spec:"].iter().any(|field| self.text.contains(field))
    }

    fn error(&self, line: usize, why: &str) -> InputError {
        InputError(format!("{}: {why}", self.origin(line)))
    }

    fn parse(&self, assumptions: &mut Vec<String>) -> Result<Value, InputError> {
        if let Ok(value) = serde_json::from_str(&self.text) {
            return Ok(value);
        }
        let invalid = |line: usize, why: &str| {
            let hint = if self.text.contains("{{") { "; if this is a template, render it first" } else { "" };
            self.error(line, &format!("invalid YAML: {why}{hint}"))
        };
        let (value, duplicates) = match yaml::parse_within(self.text.as_bytes(), MAX_BYTES, MAX_VALUES) {
            Ok(parsed) => parsed,
            Err(YamlError::TooLarge { limit, of }) => {
                return Err(self.error(1, &format!("the document has more than {limit} {of}, with aliases expanded")));
            }
            Err(YamlError::Syntax { line, why }) => return Err(invalid(line, &why)),
            Err(YamlError::Unreadable(why)) => return Err(invalid(1, &why)),
        };
        for DuplicateKey { line, key } in duplicates {
            if key == "kind" {
                return Err(self.error(line, "kind is set twice; separate objects with a line of ---"));
            }
            assumptions.push(format!("The key at {} is set twice, and its last value counts.", self.origin(line)));
        }
        Ok(value)
    }

    /// Returns the lines of the wanted paths. Every step of a path ends with a dot: `spec.ports.0.`.
    fn lines(&self, is_wanted: impl Fn(&str) -> bool) -> BTreeMap<String, usize> {
        struct Collection {
            path_length: usize,
            is_mapping: bool,
            entries: usize,
        }
        let (mut lines, mut path, mut open) = (BTreeMap::new(), String::new(), Vec::<Collection>::new());
        for (event, span) in Parser::new_from_str(&self.text).map_while(Result::ok) {
            let scalar = match &event {
                Event::Scalar(text, ..) => text.as_ref(),
                Event::Alias(_) | Event::MappingStart(..) | Event::SequenceStart(..) => "",
                Event::MappingEnd | Event::SequenceEnd => {
                    open.pop();
                    continue;
                }
                _ => continue,
            };
            if let Some(parent) = open.last_mut() {
                // Keys and values of a mapping alternate, and a value has the path of its key.
                if !parent.is_mapping || parent.entries % 2 == 0 {
                    path.truncate(parent.path_length);
                    path += &if parent.is_mapping { format!("{scalar}.") } else { format!("{}.", parent.entries) };
                }
                parent.entries += 1;
            }
            if is_wanted(&path) {
                lines.entry(path.clone()).or_insert(span.start.line());
            }
            let is_mapping = matches!(event, Event::MappingStart(..));
            if is_mapping || matches!(event, Event::SequenceStart(..)) {
                open.push(Collection { path_length: path.len(), is_mapping, entries: 0 });
            }
        }
        lines
    }
}

/// The fields of a saved snapshot besides its objects. Those of earlier releases have only the first two.
#[derive(Deserialize)]
struct Saved {
    placement: Vec<Placed>,
    assumptions: Vec<String>,
    #[serde(default)]
    unjudged: Vec<Unjudged>,
    #[serde(default)]
    mistakes: Vec<Mistake>,
    previous: Option<Value>,
}

/// Adds a part's object, or the objects of its lists.
fn unpack(part: &Rc<Part>, value: Value, found: &mut Vec<Document>, snapshot: &mut Snapshot) -> Result<(), InputError> {
    let is_list_step = |step: &str| matches!(step, "items" | "objects") || step.bytes().all(|it| it.is_ascii_digit());
    let lines = part.lines(|path| path.split('.').all(is_list_step));
    let mut pending = vec![(String::new(), value)];
    while let Some((path, mut value)) = pending.pop() {
        let line = lines.get(&path).copied().unwrap_or(1);
        match value {
            Value::Null => {}
            Value::Object(map) if map.is_empty() => {}
            Value::Array(items) => {
                pending.extend(items.into_iter().enumerate().rev().map(|(at, item)| (format!("{path}{at}."), item)));
            }
            Value::Object(_) if value["kind"] == SNAPSHOT_KIND => {
                if value["apiVersion"] != SNAPSHOT_VERSION {
                    return Err(part.error(line, "the snapshot is from another release; take it again"));
                }
                pending.push((format!("{path}objects."), value["objects"].take()));
                let saved: Saved = serde_json::from_value(value)
                    .map_err(|error| part.error(line, &format!("the snapshot is damaged ({error}); take it again")))?;
                snapshot.is_saved = true;
                snapshot.placement.extend(saved.placement);
                snapshot.assumptions.extend(saved.assumptions);
                snapshot.unjudged.extend(saved.unjudged);
                snapshot.mistakes.extend(saved.mistakes);
                if let Some(previous) = saved.previous {
                    let source = Source { name: part.file.clone(), bytes: previous.to_string().into_bytes() };
                    snapshot.previous = Some(Box::new(Snapshot::read(&[source], &Options::default())?));
                }
            }
            Value::Object(_) if text(&value["kind"]).ends_with("List") && value.get("items").is_some() => {
                pending.push((format!("{path}items."), value["items"].take()));
            }
            Value::Object(_) => {
                let manifest = Manifest { object: value, origin: Some(part.origin(line)) };
                found.push(Document { manifest, place: Some((part.clone(), path)) });
            }
            _ => return Err(part.error(line, "expected a Kubernetes object with apiVersion, kind and metadata")),
        }
    }
    Ok(())
}
