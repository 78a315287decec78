//! The program. Its code is in the library, so that linking it again for the packages compiles nothing else.

fn main() -> std::process::ExitCode {
    quoin::run()
}
