//! The console, in a real browser and with plain HTTP.

mod actions;
mod guards;
mod screens;
mod shared;

use crate::PATIENCE;
use quoin_e2e::{Browser, Dev, until};

const SAFE: &str = "Your data is safe: any one machine can fail without affecting clients.";
/// It changes the page's title if it is ever taken for markup.
const MARKUP: &str = "<img src=x onerror=\"document.title='taken'\"><b>'&amp;";

/// `quoin dev` prints it after the line that says that it is ready.
fn first_link(dev: &Dev) -> String {
    until("the link to the console", PATIENCE, || match dev.output() {
        output if output.contains("the console: ") => Ok(dev.console_link()),
        output => Err(output),
    })
}

fn logged_in(dev: &Dev) -> Browser {
    let browser = Browser::start();
    browser.open(&first_link(dev));
    browser.until_shown(SAFE);
    browser
}

fn quoin(dev: &Dev, line: &str) {
    dev.quoin(&line.split(' ').collect::<Vec<_>>()).ok();
}
