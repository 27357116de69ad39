//! Reports the fields that an apply would take from other managers.

use super::MAX_REPORT_BYTES;
use crate::entries::{Operation, Owner};
use crate::set::Set;
use api::Status;
use api::go;

/// Returns a 409 if one of the `contested` paths has an owner. It counts all conflicts, even those it cannot list.
pub fn check(others: &[(Owner<'_>, Set)], contested: &Set) -> Result<(), Status> {
    let mut others: Vec<_> = others.iter().collect();
    others.sort_by_key(|(owner, _)| owner.identity());
    let (mut conflicts, mut count, mut size) = (Vec::new(), 0, 0);
    for (owner, set) in others {
        let mut paths = Vec::new();
        set.intersection(contested).each_path(&mut String::new(), &mut |path| {
            count += 1;
            if size < MAX_REPORT_BYTES {
                size += path.len();
                paths.push(path.to_owned());
            }
        });
        if !paths.is_empty() {
            conflicts.push((describe(owner), paths));
        }
    }
    let message = match conflicts.as_slice() {
        [] => return Ok(()),
        [(owner, paths)] if count == 1 => format!("Apply failed with 1 conflict: conflict with {owner}: {}", paths[0]),
        all => {
            let lists = all.iter().map(|(owner, paths)| format!("conflicts with {owner}:\n- {}", paths.join("\n- ")));
            format!("Apply failed with {count} conflicts: {}", lists.collect::<Vec<_>>().join("\n"))
        }
    };
    let mut status = Status::new(409, "Conflict", message);
    for (owner, paths) in &conflicts {
        for path in paths {
            status = status.cause("FieldManagerConflict", &format!("conflict with {owner}"), path);
        }
    }
    Err(status)
}

fn describe(owner: &Owner<'_>) -> String {
    let mut text = go::Quoted(owner.manager).to_string();
    if !owner.subresource.is_empty() {
        text = format!("{text} with subresource {}", go::Quoted(owner.subresource));
    }
    match owner.operation {
        Operation::Apply => text,
        Operation::Update => format!("{text} using {}", owner.api_version),
    }
}
