//! Imports: a volume admits only the latest pass of its import until that is finished, and no import afterwards.

use super::{CreateVolume, Outcome};
use crate::codec::{amendment_codec, codec};
use crate::{Access, Refusal, State, Volume};
use quoin_api::v1::{self, Import, amend_volume_command as stored};
use quoin_types::{VolumeId, import_name};

impl Volume {
    /// The name by which gateways know it. It changes with each pass of an import, so no other client gets in.
    pub fn export_name(&self) -> String {
        self.import.map_or_else(|| self.name.clone(), |import| import_name::of_pass(&self.name, import.pass))
    }

    /// Refuses a volume that is being imported.
    pub fn check_not_importing(&self) -> Result<(), Refusal> {
        if self.import.is_some() { Err(Refusal::Importing(self.name.clone())) } else { Ok(()) }
    }

    /// Refuses a volume that is not.
    pub fn check_importing(&self) -> Result<Import, Refusal> {
        self.check_not_retained()?;
        self.import.ok_or_else(|| Refusal::NotImporting(self.name.clone()))
    }

    /// Refuses every pass but the latest.
    pub fn check_pass(&self, pass: u64) -> Result<Import, Refusal> {
        let import = self.check_importing()?;
        if import.pass == pass { Ok(import) } else { Err(Refusal::ImportOvertaken(self.name.clone())) }
    }
}

/// Creates a volume, and begins the first pass of its import.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CreateForImport {
    /// The volume as it is to be afterwards.
    pub create: CreateVolume,
}

codec!(CreateForImport <=> v1::CreateForImportCommand { create });

impl CreateForImport {
    pub(super) fn apply(&self, state: &mut State) -> Result<Outcome, Refusal> {
        let mut volume = self.create.volume(state)?;
        // The import needs no publication, so these two wait for its end.
        let guarded = std::mem::take(&mut volume.access) != Access::Open;
        let shared = std::mem::take(&mut volume.settings.shared);
        volume.import = Some(Import { pass: 1, guarded, shared });
        let (id, name) = (volume.id, &self.create.name);
        state.insert_volume(volume);
        state.record("volume_created", name, format!("volume {name} was created for an import"));
        Ok(Outcome::Volume(id))
    }
}

/// Begins another pass, and ends the attachment of the last one, which may still be running.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BeginPass {
    /// The volume.
    pub volume: VolumeId,
}

amendment_codec!(BeginPass <=> stored::BeginPass {});

impl BeginPass {
    pub(super) fn apply(&self, state: &mut State) -> Result<(), Refusal> {
        let import = state.living(self.volume)?.check_importing()?;
        state.change_volume(self.volume, |volume| {
            volume.import = Some(Import { pass: import.pass + 1, ..import });
            volume.shut_out();
        });
        Ok(())
    }
}

/// Makes the volume an ordinary one.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FinishImport {
    /// The volume.
    pub volume: VolumeId,
    /// The pass that has compared everything. A later one may have written something else since.
    pub pass: u64,
}

amendment_codec!(FinishImport <=> u64 as pass);

impl FinishImport {
    pub(super) fn apply(&self, state: &mut State) -> Result<(), Refusal> {
        let volume = state.living(self.volume)?;
        let (import, name) = (volume.check_pass(self.pass)?, volume.name.clone());
        state.change_volume(self.volume, |volume| {
            volume.shut_out();
            volume.import = None;
            volume.access = Access::unpublished(import.guarded);
            volume.settings.shared = import.shared;
        });
        state.record("volume_imported", &name, format!("the import of volume {name} is finished"));
        Ok(())
    }
}
