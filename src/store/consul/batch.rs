//! Renews or releases several claims in [`lockstep`].

use super::Consul;
use crate::claim::ClaimId;
use crate::clock::{BootInstant, wall_ms};
use crate::key::Key;
use crate::net::http::{HttpClient, HttpError};
use crate::store::lockstep::{self, OverHttp};
use crate::store::{Batches, OpRequest, Outcome, StoreError, StoreResult};

impl OverHttp for Consul {
    fn http(&mut self) -> &mut HttpClient {
        &mut self.client.http
    }

    fn explain(&self, error: &HttpError) -> StoreError {
        self.client.explain(error)
    }

    fn forget(&mut self, key: &Key, id: ClaimId) {
        self.claims.remove(&(key.clone(), id));
    }
}

impl Batches for Consul {
    fn apply_all(&mut self, batch: &[OpRequest<'_>], deadline: BootInstant) -> StoreResult<Vec<Option<Outcome>>> {
        self.batch_began_ms = Some(wall_ms());
        let outcomes = lockstep::apply_all(self, batch, deadline.left());
        self.batch_began_ms = None;
        Ok(outcomes)
    }
}
