//! How a cluster names its volumes for iSCSI initiators. Hosts find their disks by these names, so no command changes
//! them.

use crate::state::State;
use quoin_api::v1;
use quoin_types::hex;

/// What was chosen when the cluster was founded.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Naming {
    /// The beginning of all target names; `None` for the default.
    pub target_prefix: Option<String>,
    /// The IEEE company id in NAA identifiers; `None` for locally assigned ones.
    pub ieee_company_id: Option<u32>,
}

impl Naming {
    /// As it is stored: nothing for the defaults.
    pub fn to_message(&self) -> Option<v1::Naming> {
        (*self != Self::default()).then(|| v1::Naming {
            target_prefix: self.target_prefix.clone().unwrap_or_default(),
            ieee_company_id: self.ieee_company_id,
        })
    }

    pub(crate) fn from_message(message: Option<v1::Naming>) -> Self {
        let v1::Naming { target_prefix, ieee_company_id } = message.unwrap_or_default();
        Self { target_prefix: Some(target_prefix).filter(|prefix| !prefix.is_empty()), ieee_company_id }
    }

    /// Whether the names that are in use follow all of these choices.
    pub fn is_followed_by(&self, used: &v1::Naming) -> bool {
        self.target_prefix.as_ref().is_none_or(|prefix| *prefix == used.target_prefix)
            && self.ieee_company_id.is_none_or(|id| Some(id) == used.ieee_company_id)
    }
}

impl State {
    /// What was chosen when the cluster was founded.
    pub fn chosen_naming(&self) -> &Naming {
        &self.naming
    }

    /// The naming in use; `None` outside of a cluster.
    pub fn naming(&self) -> Option<v1::Naming> {
        let cluster = self.cluster_id?;
        // Every cluster has a volume number 1, and a host may use several clusters.
        let default = || format!("iqn.2026-12.io.quoin.{}", hex::encode(&cluster.0[..4]));
        Some(v1::Naming {
            target_prefix: self.naming.target_prefix.clone().unwrap_or_else(default),
            ieee_company_id: self.naming.ieee_company_id,
        })
    }
}
