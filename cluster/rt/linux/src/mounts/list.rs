//! Parser of `/proc/self/mountinfo`: see proc_pid_mountinfo(5).
//!
//! The table is parsed as bytes, because a container controls the name and depth of the directory behind its subPath.

use super::Mount;
use std::ffi::OsString;
use std::io::{self, BufRead};
use std::os::unix::ffi::OsStringExt;

/// Maximum length of a field: enough for the longest usable path with every byte escaped.
const MAX_FIELD_BYTES: usize = 4 * 4096;

/// Parses all lines, and skips those that it does not understand.
///
/// # Errors
/// Fails if `table` cannot be read.
pub fn parse(table: impl BufRead) -> io::Result<Vec<Mount>> {
    let (mut mounts, mut kept, mut field_bytes) = (Vec::new(), Vec::new(), 0);
    for byte in table.bytes().chain([Ok(b'\n')]) {
        let byte = byte?;
        field_bytes = if matches!(byte, b' ' | b'\n') { 0 } else { field_bytes + 1 };
        if byte == b'\n' {
            mounts.extend(line(&kept));
            kept.clear();
        } else if field_bytes <= MAX_FIELD_BYTES {
            kept.push(byte);
        }
    }
    Ok(mounts)
}

fn line(line: &[u8]) -> Option<Mount> {
    let mut fields = line.split(|byte| *byte == b' ');
    let (id, parent) = (text(fields.next()?).parse().ok()?, text(fields.next()?).parse().ok()?);
    let (_device, root, target, own) = (fields.next()?, fields.next()?, fields.next()?, fields.next()?);
    // Between the options and the separator are any number of optional fields.
    fields.find(|field| *field == b"-")?;
    let (kind, source) = (fields.next()?, fields.next()?);
    Some(Mount {
        id,
        parent,
        root: OsString::from_vec(unescaped(root)).into(),
        target: OsString::from_vec(unescaped(target)).into(),
        options: options(own),
        kind: text(kind),
        source: text(source),
        super_options: fields.next().map(options).unwrap_or_default(),
    })
}

fn options(field: &[u8]) -> Vec<String> {
    field.split(|byte| *byte == b',').map(text).collect()
}

fn text(field: &[u8]) -> String {
    String::from_utf8_lossy(&unescaped(field)).into_owned()
}

/// Decodes the escapes of space, tab, newline and backslash: a backslash and three octal digits.
fn unescaped(field: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(field.len());
    let mut rest = field;
    while let [first, after @ ..] = rest {
        let escaped = match (first, after) {
            (b'\\', [a @ b'0'..=b'3', b @ b'0'..=b'7', c @ b'0'..=b'7', ..]) => {
                Some(((a - b'0') << 6) | ((b - b'0') << 3) | (c - b'0'))
            }
            _ => None,
        };
        bytes.push(escaped.unwrap_or(*first));
        rest = if escaped.is_some() { &after[3..] } else { after };
    }
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_are_found_with_any_optional_fields() {
        let text = "36 35 98:0 /mnt1 /mnt2 rw,noatime master:1 shared:7 - ext3 /dev/root rw,errors=continue\n\
                    37 36 0:21 / /proc rw - proc proc rw\n\
                    nonsense";
        let found = parse(text.as_bytes()).unwrap();
        assert_eq!(found.len(), 2);
        assert_eq!((found[0].id, found[0].parent, found[0].root.to_str().unwrap()), (36, 35, "/mnt1"));
        assert_eq!((found[0].target.to_str().unwrap(), found[0].kind.as_str()), ("/mnt2", "ext3"));
        assert_eq!(
            (found[0].options.join("+"), found[0].super_options.join("+")),
            ("rw+noatime".into(), "rw+errors=continue".into())
        );
        assert_eq!((found[1].target.to_str().unwrap(), found[1].source.as_str()), ("/proc", "proc"));
    }

    #[test]
    fn only_valid_escapes_are_decoded() {
        let found = parse(r"1 0 0:1 / /a\040b\134c\011d\0é\9 rw - tmpfs my\040source rw".as_bytes()).unwrap();
        assert_eq!(found[0].target.as_os_str(), "/a b\\c\td\\0é\\9");
        assert_eq!(found[0].source, "my source");
    }

    #[test]
    fn no_name_and_no_depth_of_a_directory_hides_a_mount() {
        let deep = "/d".repeat(100_000);
        let table =
            [&b"1 0 0:1 /caf\xe9 /a\xff rw - ext4 d rw\n2 0 0:1 "[..], deep.as_bytes(), b" /b rw - ext4 d rw\n"];
        let found = parse(table.concat().as_slice()).unwrap();
        let targets: Vec<&[u8]> = found.iter().map(|it| it.target.as_os_str().as_encoded_bytes()).collect();
        assert_eq!(targets, [&b"/a\xff"[..], b"/b"]);
        assert_eq!(found[1].root.as_os_str().len(), MAX_FIELD_BYTES);
    }
}
