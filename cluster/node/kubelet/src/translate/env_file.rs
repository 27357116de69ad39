//! The files that `fileKeyRef` reads: lines of `NAME='value'`, a subset of the shell's syntax.

/// Returns the value of the first assignment of `key`, or `None` if there is none or it is empty, as in Kubernetes.
///
/// # Errors
/// A line before it is invalid. The message never quotes the file, which may hold secrets.
pub(super) fn find(text: &str, key: &str) -> Result<Option<String>, String> {
    let mut lines = (1..).zip(text.lines());
    while let Some((number, line)) = lines.next() {
        let invalid = |why: &str| format!("line {number} {why}; write NAME='value'");
        let line = line.trim_start_matches(BLANKS);
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let (name, rest) = line.split_once('=').ok_or_else(|| invalid("has no '='"))?;
        if name.is_empty() || name.ends_with(BLANKS) {
            return Err(invalid("has no name directly before '='"));
        }
        let mut value = String::new();
        // A shell would assign nothing, and run the rest as a command.
        if !rest.starts_with(BLANKS) {
            let mut rest = rest.strip_prefix('\'').ok_or_else(|| invalid("has a value without single quotes"))?;
            let after = loop {
                if let Some((last, after)) = rest.split_once('\'') {
                    value.push_str(last);
                    break after.trim_start_matches(BLANKS);
                }
                value.extend([rest, "\n"]);
                rest = lines.next().ok_or_else(|| invalid("opens a quote that is never closed"))?.1;
            };
            if !after.is_empty() && !after.starts_with('#') {
                return Err(invalid("has text after the closing quote"));
            }
        }
        if name == key {
            return Ok(Some(value).filter(|value| !value.is_empty()));
        }
    }
    Ok(None)
}

const BLANKS: [char; 2] = [' ', '\t'];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_literal_and_can_have_several_lines() {
        let text = "# comment\n\n  A='$B \\n#' # why\nM='one\nB='\nB='2'\nB='3'\nE=''\nS= 'x'\n";
        let values = ["A", "M", "B", "E", "S", "none"].map(|key| find(text, key).unwrap());
        assert_eq!(
            values.each_ref().map(Option::as_deref),
            [Some("$B \\n#"), Some("one\nB="), Some("2"), None, None, None]
        );
    }

    #[test]
    fn an_error_names_its_line_and_no_content() {
        for line in ["secret", "A=secret", "A=\"secret\"", "A ='secret'", "='secret'", "A='secret", "A='a'secret"] {
            let error = find(&format!("B='1'\n{line}\n"), "C").unwrap_err();
            assert!(error.starts_with("line 2 ") && !error.contains("secret"), "{error}");
        }
    }
}
