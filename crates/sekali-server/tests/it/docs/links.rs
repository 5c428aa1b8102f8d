//! Follows every link of every page, and every path into the manual that a comment names. It does
//! not follow URLs.

use std::fs;
use std::path::{Path, PathBuf};

use super::rust_sources;
use crate::support::ROOT;

/// No package contains the manual, so a message names `sekali explain NAME` instead.
#[test]
fn no_message_or_template_names_a_path_into_the_manual() {
    let is_template = |path: &Path| {
        let folders = ["templates", "deploy", "demo"].map(|name| format!("sekali-setup/{name}/"));
        let path = path.display().to_string();
        path.ends_with("config.default.toml") || folders.iter().any(|name| path.contains(name))
    };
    let templates = text_files().filter(|(path, _)| is_template(path));

    let mut named = Vec::new();
    for (file, text) in rust_sources().chain(templates) {
        let code = text.lines().filter(|line| !line.trim().starts_with("//"));
        let paths = code.flat_map(manual_paths);
        // `explain` embeds the grants.
        let pages = paths.filter(|path| !path.starts_with("docs/guide/grants-"));
        named.extend(pages.map(|path| format!("{}: {path}", file.display())));
    }
    assert!(named.is_empty(), "{named:#?}");
}

#[test]
fn links_lead_to_files_and_headings() {
    let mut followed = 0;
    let mut broken = Vec::new();
    for (page, text) in text_files().filter(|(path, _)| is_page(path)) {
        for link in local_links(&text) {
            followed += 1;
            if !leads_somewhere(&page, link) {
                broken.push(format!("{}: {link}", page.display()));
            }
        }
    }
    assert!(followed > 0 && broken.is_empty(), "{broken:#?}");
}

#[test]
fn comments_name_current_pages() {
    let readme = Path::new(ROOT).join("README.md");
    let mut followed = 0;
    let mut broken = Vec::new();
    for (file, text) in text_files() {
        for path in manual_paths(&text) {
            followed += 1;
            if !leads_somewhere(&readme, path) {
                broken.push(format!("{}: {path}", file.display()));
            }
        }
    }
    assert!(followed > 0 && broken.is_empty(), "{broken:#?}");
}

/// Returns the repository's text files with their contents.
pub(crate) fn text_files() -> impl Iterator<Item = (PathBuf, String)> {
    files_in(Path::new(ROOT)).into_iter().filter_map(|path| {
        let text = fs::read_to_string(&path).ok()?;
        Some((path, text))
    })
}

/// Lists the files below a folder, except for what tools have built, installed or recorded.
fn files_in(folder: &Path) -> Vec<PathBuf> {
    const SKIPPED: [&str; 7] = [
        "target",
        "build",
        "dist",
        "node_modules",
        "vendor",
        "corpus",
        "seeds",
    ];

    let mut files = Vec::new();
    for entry in fs::read_dir(folder).unwrap() {
        let entry = entry.unwrap();
        let kind = entry.file_type().unwrap();
        let name = entry.file_name().into_string().unwrap();
        let is_skipped = name.starts_with('.')
            || SKIPPED.contains(&name.as_str())
            || folder.ends_with("fixtures/released");
        if kind.is_file() {
            files.push(entry.path());
        } else if kind.is_dir() && !is_skipped {
            files.extend(files_in(&entry.path()));
        }
    }
    files
}

fn is_page(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "md")
}

/// Returns the paths such as `docs/run/backup.md#sqlite`.
/// Presets cite other projects as `owner/name:docs/…`, which is skipped.
fn manual_paths(text: &str) -> impl Iterator<Item = &str> {
    text.lines()
        .filter(|line| line.contains("docs/"))
        .flat_map(|line| line.split(|c: char| !c.is_alphanumeric() && !"/.:#-_".contains(c)))
        .map(|word| word.trim_start_matches("../").trim_end_matches(['.', ':']))
        .filter(|word| word.starts_with("docs/") && word.contains('.'))
}

/// Returns the lines outside of code blocks.
fn prose(text: &str) -> impl Iterator<Item = &str> {
    text.split("```").step_by(2).flat_map(str::lines)
}

/// Returns the targets of `[text](target)` and `[name]: target`, except URLs.
fn local_links(text: &str) -> impl Iterator<Item = &str> {
    prose(text)
        .flat_map(|line| {
            let inline = line.split("](").skip(1);
            let named = line
                .strip_prefix('[')
                .and_then(|line| line.split_once("]: "));
            inline
                .filter_map(|rest| rest.split(')').next())
                .chain(named.map(|(_, target)| target))
        })
        .filter(|target| !target.contains("://"))
}

fn leads_somewhere(from: &Path, link: &str) -> bool {
    let (file, heading) = link.split_once('#').unwrap_or((link, ""));
    let target = match file {
        "" => from.to_owned(),
        file => from.with_file_name(file),
    };
    if heading.is_empty() {
        return target.exists();
    }
    fs::read_to_string(target).is_ok_and(|text| {
        prose(&text)
            .filter(|line| line.starts_with('#'))
            .any(|line| anchor(line) == heading)
    })
}

/// Returns the anchor that GitHub gives a heading.
fn anchor(heading: &str) -> String {
    heading
        .trim_start_matches(['#', ' '])
        .to_lowercase()
        .replace(' ', "-")
        .replace(|c: char| !c.is_alphanumeric() && !"-_".contains(c), "")
}
