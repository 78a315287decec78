//! This version beside another, on the same volumes and in the same run.

use crate::servers::Server;
use crate::workload::{Mode, Workload};
use crate::{Options, in_turns};
use benches::{owned, print_table};
use quoin_e2e::Dev;

/// The ratios refer to the first cluster, which is the other version's.
pub(crate) fn measure(options: &Options, clusters: [&Dev; 2], lines: &[(Mode, &Workload)]) {
    let mut table = vec![owned(&["workload", "the other version", "this one"])];
    for (mode, workload) in lines {
        let servers = clusters.map(|dev| Server::quoin(dev, *mode));
        let measured = in_turns(options, &servers.each_ref(), workload);
        let cells = measured.iter().map(|one| one.beside(&measured[0]));
        table.push([workload.line(*mode)].into_iter().chain(cells).collect());
    }
    print_table(&table);
}
