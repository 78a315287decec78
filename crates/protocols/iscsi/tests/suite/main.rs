//! Logins and sessions, driven as the gateway drives them.

mod golden;
mod notation;
mod properties;
mod shell;
