//! What Quoin is compared with: nbdkit, and three files that are written directly.

use crate::figures::Figures;
use crate::files::Files;
use crate::stolen::Stolen;
use crate::workload::{Client, VOLUMES, Workload};
use crate::{BYTES, fill, measure};
use benches::Served;
use quoin_e2e::Nbd;
use quoin_e2e::clock::now;
use std::fs;
use std::path::Path;
use std::time::Duration;

pub(crate) struct Others {
    /// One for each volume.
    nbdkits: Vec<Served>,
    files: Files,
}

impl Others {
    /// Creates the directory, and all files in it with their content.
    pub(crate) fn start(dir: &Path) -> Result<Self, String> {
        fs::create_dir(dir).map_err(|error| format!("{}: {error}", dir.display()))?;
        let serve = |number| {
            let path = dir.join(format!("volume-{number}"));
            fs::File::create(&path).and_then(|file| file.set_len(BYTES)).expect("a file");
            Served::nbdkit(&path)
        };
        let this = Self { nbdkits: (0..VOLUMES).map(serve).collect(), files: Files::create(dir) };
        (0..VOLUMES).for_each(|volume| fill(this.open(volume)));
        Ok(this)
    }

    /// Runs the workload on nbdkit and, if it has a single client that only writes, on the files.
    pub(crate) fn measure(&self, workload: &Workload, span: Duration) -> Vec<(&'static str, Vec<Figures>)> {
        let mut measured = vec![("nbdkit", measure(workload, span, |volume| self.open(volume)))];
        if let [client @ Client { reads_of_ten: 0, .. }] = workload.clients {
            rustix::fs::sync();
            let (answered, stolen) = Stolen::during(|| self.files.run(*client, (now(), span)));
            measured.push(("three files", vec![Figures::of(&answered, span, stolen)]));
        }
        measured
    }

    fn open(&self, volume: usize) -> Nbd {
        Nbd::open(self.nbdkits[volume].address, "").expect("an export")
    }
}
