//! Label and field selectors: the canonical form of a selector means the same.

use super::Outcome;
use api::selector::{Fields, Labels};

/// Returns selectors with every operator and escape.
pub fn samples() -> Vec<Vec<u8>> {
    ["a=b,c==d,e!=", "example.com/a in (b, c,),d notin (),!e,f", "a>1,b<20", r"spec.a!=b\,c\=\\,d="]
        .map(Vec::from)
        .into()
}

/// Checks a text as both kinds of selector.
pub fn check(input: &[u8]) -> Outcome {
    let text = String::from_utf8_lossy(input);
    if let Ok(fields) = Fields::parse(&text) {
        let again = Fields::parse(&fields.to_string()).expect("the canonical form is valid");
        // Comparisons are sorted by the text that they were written in.
        let [before, after] = [fields, again].map(|Fields { mut requirements }| {
            requirements.sort_by(|a, b| (&a.field, a.equal, &a.value).cmp(&(&b.field, b.equal, &b.value)));
            requirements
        });
        assert_eq!(before, after);
    }
    let labels = Labels::parse(&text)?;
    assert_eq!(Labels::parse(&labels.to_string()).as_ref(), Ok(&labels));
    Ok(String::new())
}
