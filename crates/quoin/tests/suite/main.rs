//! All tests of the crate that use it from outside, as one program: a program for each file takes far longer to build.

mod check_config;
mod command_line;
mod disk;
mod input;
mod unread_output;
