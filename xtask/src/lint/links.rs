//! Checks that relative links in Markdown lead to a file, and to a heading in it. It does not use the network.

use std::fs;
use std::path::Path;

/// The broken links of the page at `path`, each with the number of its line.
pub(super) fn broken(path: &Path, text: &str) -> Vec<(usize, String)> {
    let resolves = |link: &str| {
        let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
        let target = if file.is_empty() { path.to_owned() } else { path.with_file_name(file) };
        let has_anchor = |page: String| anchors(&page).iter().any(|found| found == anchor);
        if anchor.is_empty() { target.exists() } else { fs::read_to_string(target).is_ok_and(has_anchor) }
    };
    links(text).into_iter().filter(|(_, link)| !link.contains(':') && !resolves(link)).collect()
}

/// The lines outside blocks of code, with their numbers.
fn prose(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let mut is_code = false;
    (1..).zip(text.lines()).filter(move |(_, line)| {
        let is_fence = line.trim_start().starts_with("```");
        is_code ^= is_fence;
        !is_code && !is_fence
    })
}

fn links(text: &str) -> Vec<(usize, String)> {
    let mut links = Vec::new();
    for (number, line) in prose(text) {
        for rest in line.split("](").skip(1) {
            links.extend(rest.split([')', ' ']).next().map(|link| (number, link.to_owned())));
        }
    }
    links
}

/// The anchors that GitHub makes of the headings, and those that are written out.
fn anchors(text: &str) -> Vec<String> {
    let written = text.split("<a id=\"").skip(1).filter_map(|rest| rest.split('"').next());
    let mut anchors: Vec<_> = written.map(str::to_owned).collect();
    for heading in prose(text).filter_map(|(_, line)| line.strip_prefix('#')) {
        let mut anchor = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        anchor.retain(|c| c.is_alphanumeric() || c == '-' || c == '_');
        let mut candidates = (0..).map(|n| if n == 0 { anchor.clone() } else { format!("{anchor}-{n}") });
        let unused = candidates.find(|candidate| !anchors.contains(candidate));
        anchors.extend(unused);
    }
    anchors
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headings_become_anchors() {
        let page = "# `kill -9`, and then?\n```sh\n# a comment\n```\n## Limits\n### Limits\n<a id=\"x\"></a>";
        assert_eq!(anchors(page), ["x", "kill--9-and-then", "limits", "limits-1"]);
    }

    #[test]
    fn missing_files_and_headings_are_found() {
        let path = crate::workspace::root().join("docs/page.md");
        let page = "[a](../LICENSE), [b](https://example.net), [c](../CONTRIBUTING.md#contributing)\n\
                    ```\n[d](in-code.md)\n```\n\
                    [e](missing.md), [f](../CONTRIBUTING.md#missing)\n";
        let expected = ["missing.md", "../CONTRIBUTING.md#missing"].map(|link| (5, link.to_owned()));
        assert_eq!(broken(&path, page), expected);
    }
}
