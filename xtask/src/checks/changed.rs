//! Chooses the groups for `cargo xtask test --changed`.

use super::checkout::Checkout;
use super::coverage::Coverage;
use super::groups::Group;
use crate::workspace;

/// The default is the first of these that exists. Thus it also has the commits on `main` that were not pushed yet.
const BASES: [&str; 2] = ["origin/main", "main"];

/// The groups that cover what has changed since `base`. Says why each was chosen.
pub(super) fn groups(base: Option<&str>) -> Result<Vec<Group>, String> {
    let root = workspace::root();
    let (checkout, coverage) = (Checkout::at(&root), Coverage::read(&root)?);
    let base = base.or_else(|| BASES.into_iter().find(|base| checkout.has(base)));
    let base = base.ok_or("there is no branch `main` to compare with: use `--changed BASE`")?;
    let files = checkout.changed_since(base)?;
    println!("files that have changed since {base}: {}", files.len());
    let mut groups = Vec::new();
    for group in Group::all() {
        let mut covered = files.iter().filter(|file| coverage.covers(group, file));
        let Some(first) = covered.next() else { continue };
        match covered.count() {
            0 => println!("{group} covers {}", first.display()),
            more => println!("{group} covers {} and {more} more", first.display()),
        }
        groups.push(group);
    }
    Ok(groups)
}
