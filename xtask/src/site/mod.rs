//! `cargo xtask site`: the manual as a site with search, made by mdBook. It publishes nothing.
//!
//! The steps around mdBook are in Python, so that xtask need not compile parsers for protobuf and HTML.

use crate::tools::{conda, grpc, python};
use crate::workspace;
use std::process::Command;

pub(crate) fn run() -> Result<(), String> {
    conda::MDBOOK.provide()?;
    let book = workspace::target().join("tmp/book");
    let site = workspace::target().join("site");
    workspace::empty_dir(&book)?;
    workspace::run(script("book").arg(grpc::generate()?.join("descriptors")).arg(&book))?;
    workspace::run(conda::MDBOOK.command().arg("build").arg(&book).arg("--dest-dir").arg(&site))?;
    workspace::run(script("links").arg(&site))?;
    println!("{}", site.join("index.html").display());
    Ok(())
}

fn script(name: &str) -> Command {
    let mut python = python::tool(&format!("xtask.src.site.{name}"));
    python.env("PYTHONDONTWRITEBYTECODE", "1").env("PYTHONUTF8", "1");
    python
}
