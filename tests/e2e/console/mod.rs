//! The console, in a real browser and with plain HTTP.

mod actions;
mod guards;
mod screens;
pub(crate) mod shared;

use quoin_e2e::{Browser, Cluster, Dev};

/// The rest of the sentence depends on the number of managers.
const SAFE: &str = "Your data is safe: ";
/// It changes the page's title if it is ever taken for markup.
const MARKUP: &str = "<img src=x onerror=\"document.title='taken'\"><b>'&amp;";

fn logged_in(dev: &Dev) -> Browser {
    let browser = Browser::start();
    browser.open(&dev.console_link());
    browser.until_shown(SAFE);
    browser
}

fn quoin(dev: &Dev, line: &str) {
    dev.quoin(&line.split(' ').collect::<Vec<_>>()).ok();
}
