//! The warnings that webhooks and policies send to a client, within upstream's limits.

/// Maximum number of characters of all warnings, which become headers of the response, as in upstream.
const MAX_TOTAL_CHARS: usize = 4 * 1024;
/// Maximum number of characters of each warning once the total is exceeded, as in upstream.
const MAX_TRUNCATED_CHARS: usize = 256;

/// The distinct warnings of a request, in order. They are also sent if the request is denied.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Warnings {
    texts: Vec<String>,
    chars: usize,
    truncating: bool,
}

impl Warnings {
    /// Adds a warning, unless it is empty, repeated, has control characters, or there is no room left.
    pub fn add(&mut self, text: &str) {
        let is_full = self.truncating && self.chars >= MAX_TOTAL_CHARS;
        if is_full || text.is_empty() || text.chars().any(char::is_control) {
            return;
        }
        let text: String = if self.truncating { truncated(text) } else { text.to_owned() };
        if self.texts.contains(&text) {
            return;
        }
        self.chars += text.chars().count();
        self.texts.push(text);
        if self.chars > MAX_TOTAL_CHARS && !self.truncating {
            self.truncating = true;
            self.texts = self.texts.iter().map(|text| truncated(text)).collect();
            self.chars = self.texts.iter().map(|text| text.chars().count()).sum();
        }
    }

    /// Returns the texts for `Warning` headers.
    pub fn texts(&self) -> &[String] {
        &self.texts
    }
}

fn truncated(text: &str) -> String {
    text.chars().take(MAX_TRUNCATED_CHARS).collect()
}
