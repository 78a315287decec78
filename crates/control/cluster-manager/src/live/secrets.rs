//! The files with secrets that other users can read, as the processes report them.

use super::Live;
use quoin_cluster::ClusterTime;
use std::collections::BTreeMap;
use std::fmt::Display;

/// The most that is kept of one report.
const FILES_MAX: usize = 8;
const PATH_CHARS_MAX: usize = 256;

/// By the name of each process that has any: when it has said so, and their paths.
pub(super) type ExposedFiles = BTreeMap<String, (ClusterTime, Vec<String>)>;

impl Live {
    pub(crate) fn hear_exposed_files(&mut self, process: impl Display, files: &[String]) {
        if !files.is_empty() {
            let tidy =
                |path: &String| path.chars().filter(|c| !c.is_control()).take(PATH_CHARS_MAX).collect();
            let report = (self.now(), files.iter().take(FILES_MAX).map(tidy).collect());
            self.exposed_files.insert(process.to_string(), report);
        } else if !self.exposed_files.is_empty() {
            self.exposed_files.remove(&process.to_string());
        }
    }

    /// The processes that report each path.
    pub(crate) fn exposed_files(&self) -> BTreeMap<&str, Vec<String>> {
        let mut by_path = BTreeMap::<_, Vec<_>>::new();
        for (process, (_, files)) in &self.exposed_files {
            for path in files {
                by_path.entry(path.as_str()).or_default().push(process.clone());
            }
        }
        by_path
    }
}
