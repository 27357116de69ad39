//! Suggestions for misspelt words.

/// Returns the candidate that is most similar to `word`.
pub fn nearest<T: AsRef<str>>(word: &str, candidates: impl IntoIterator<Item = T>) -> Option<T> {
    let word = word.to_lowercase();
    // Jaro and Winkler favour a common prefix, but miss two swapped letters in a short word.
    let score = |it: &str| (strsim::damerau_levenshtein(&word, it) <= 1, strsim::jaro_winkler(&word, it));
    let scored = candidates.into_iter().map(|it| (score(&it.as_ref().to_lowercase()), it));
    scored.reduce(|best, next| if next.0 > best.0 { next } else { best }).map(|(_, candidate)| candidate)
}

/// Adds the nearest name to serde's message about an unknown field or variant. Returns other messages unchanged.
pub fn with_nearest(message: &str) -> String {
    let mut names = message.split('`').skip(1).step_by(2);
    let unknown = names.next().filter(|_| message.starts_with("unknown "));
    match unknown.and_then(|unknown| nearest(unknown, names)) {
        Some(name) => format!("{message}; the nearest is `{name}`"),
        None => message.to_owned(),
    }
}
