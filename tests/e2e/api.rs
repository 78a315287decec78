//! The example client of the gRPC API, with the manual's commands.

use crate::PATIENCE;
use quoin_e2e::manual::{example, shell};
use quoin_e2e::roles::free_address;
use quoin_e2e::{Cluster, Dev, target};

#[test]
fn the_example_client_passes_over_an_absent_manager_and_explains_a_refusal() {
    let dev = Dev::start(&["--size", "1MiB"]);
    std::os::unix::fs::symlink(dev.dir(), dev.beside("quoin-dev")).unwrap();
    let places = format!(
        "export XDG_CONFIG_HOME=\"$PWD\" SOURCES='{}/..' PYTHONPATH='{}'",
        env!("CARGO_MANIFEST_DIR"),
        target().join("quoin-tools/grpc-1").display()
    );
    let run = |script: &str| shell(&dev.beside(""), &format!("{places}\n{script}"), PATIENCE);
    let managers = format!("{},{}", free_address(), dev.managers());
    let script = example("docs/reference/api.md", "--managers").replace("a:7400,b:7400,c:7400", &managers);

    let printed = run(&script).ok().stdout;
    assert!(printed.ends_with("vol1 1048576\norders 67108864\n"), "{printed}");
    let error = run(script.lines().last().unwrap()).code(1).stderr;
    assert!(error.contains("error: volume_exists: "), "{error}");
}
