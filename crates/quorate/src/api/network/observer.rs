//! [`Observer`], through which a listener finds a peer that is built after it.

use std::sync::{Arc, Mutex, Weak};

use quorate_env::unstable::Locked as _;

use super::{Inner, Network, NetworkBuilder};
use crate::api::group::Group;

/// Refers to the last network that an observed builder has built, without keeping it alive.
#[derive(Clone, Debug, Default)]
pub struct Observer(Arc<Mutex<Weak<Inner>>>);

impl Observer {
    /// Observes the network that `builder` builds.
    pub fn observe(&self, mut builder: NetworkBuilder) -> NetworkBuilder {
        builder.observers.push(self.clone());
        builder
    }

    pub(super) fn set(&self, network: &Arc<Inner>) {
        *self.0.locked() = Arc::downgrade(network);
    }

    /// Returns the network and its group with this label, once both exist.
    pub fn group(&self, label: &str) -> Option<(Network, Group<()>)> {
        let inner = self.0.locked().upgrade()?;
        let mut groups = inner.shared.groups().into_iter();
        let (group, machine) = groups.find(|(group, _)| group.label == label)?;
        let group = Group::new(Arc::clone(&inner.shared), group, Arc::new(()), machine);
        Some((Network { inner }, group))
    }
}
