//! Configured facts and load of a simulated machine.

use super::Agent;
use linux::machine::{Facts, Load, Machine};
use rt::task::BoxFuture;
use std::io;

impl Machine for Agent {
    fn facts(&self) -> BoxFuture<'_, io::Result<Facts>> {
        Box::pin(async move {
            let facts = self.state().config.facts.clone();
            Ok(Facts { boot_id: rt::boot_id(), ..facts })
        })
    }

    fn load(&self) -> BoxFuture<'_, io::Result<Load>> {
        Box::pin(async move { Ok(self.state().load) })
    }
}
