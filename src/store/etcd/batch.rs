//! Renews or releases several claims in [`lockstep`].

use super::{Etcd, layout};
use crate::claim::ClaimId;
use crate::clock::BootInstant;
use crate::key::Key;
use crate::net::http::{HttpClient, HttpError};
use crate::store::lockstep::{self, OverHttp};
use crate::store::{Batches, OpRequest, Outcome, StoreError, StoreResult};

impl OverHttp for Etcd {
    fn http(&mut self) -> &mut HttpClient {
        &mut self.client.http
    }

    fn explain(&self, error: &HttpError) -> StoreError {
        self.client.explain(error)
    }

    fn forget(&mut self, key: &Key, id: ClaimId) {
        self.claims.remove(&layout::ticket_name(key, id));
    }
}

impl Batches for Etcd {
    fn apply_all(&mut self, batch: &[OpRequest<'_>], deadline: BootInstant) -> StoreResult<Vec<Option<Outcome>>> {
        Ok(lockstep::apply_all(self, batch, deadline.left()))
    }
}
