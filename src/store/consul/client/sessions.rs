//! Creates, renews and ends sessions.

use std::time::Duration;

use serde_json::{Value, json};

use super::Client;
use crate::clock::{BootInstant, ms};
use crate::store::StoreErrorKind::Refused;
use crate::store::{StoreError, StoreResult};

/// The catalog node, without an agent, that owns sessions if the URL has several agents. A session ends when its node
/// leaves the catalog, as a partitioned server does, and a holder that can switch agents must survive that.
pub(in crate::store::consul) const NODE: &str = "rlock-sessions";

impl Client {
    /// Creates a session and returns its ID. With `deletes`, the keys that it has locked are deleted when it ends.
    pub(in crate::store::consul) fn create_session(
        &mut self,
        dir: &str,
        ttl: Duration,
        delay: Duration,
        deletes: bool,
        deadline: BootInstant,
    ) -> StoreResult<String> {
        let mut session = json!({
            "Name": format!("rlock at '{}', pid {}", dir.trim_end_matches('/'), std::process::id()),
            "TTL": format!("{}ms", ms(ttl.max(self.url.least_ttl))),
            "LockDelay": format!("{}ms", ms(delay)),
            "Behavior": if deletes { "delete" } else { "release" },
            // Attach no health checks, since a failing check would end the session before the holder's deadline.
            "Checks": [], "NodeChecks": [],
        });
        if let Some(node) = &self.url.node {
            session["Node"] = node.as_str().into();
        } else if self.url.endpoints.hosts.len() > 1 && !self.is_node_denied {
            match self.create_on_own_node(session.clone(), deadline) {
                Err(StoreError { kind: Refused, .. }) => self.is_node_denied = true,
                created => return self.id_of(created?),
            }
        }
        let created = self.put("session/create", &session.to_string(), deadline)?;
        self.id_of(created)
    }

    /// Creates `session` on [`NODE`], registering that node if it is missing.
    fn create_on_own_node(&mut self, mut session: Value, deadline: BootInstant) -> StoreResult<Option<Value>> {
        session["Node"] = NODE.into();
        let response = self.send("PUT", ("session/create", ""), &session.to_string(), deadline)?;
        if !String::from_utf8_lossy(&response.body).contains("Missing node registration") {
            return self.parse(&response);
        }
        let node =
            json!({"Node": NODE, "Address": "0.0.0.0", "Datacenter": self.url.datacenter, "SkipNodeUpdate": true});
        self.put::<Value>("catalog/register", &node.to_string(), deadline)?;
        self.put("session/create", &session.to_string(), deadline)
    }

    fn id_of(&mut self, created: Option<Value>) -> StoreResult<String> {
        created.unwrap_or_default()["ID"].as_str().map(Into::into).ok_or_else(|| self.failure(200, ""))
    }

    /// Restarts a session's ttl. Returns false if the session has ended.
    pub(in crate::store::consul) fn renew_session(
        &mut self,
        session: &str,
        deadline: BootInstant,
    ) -> StoreResult<bool> {
        Ok(self.put::<[Value; 1]>(&format!("session/renew/{session}"), "", deadline)?.is_some())
    }

    /// Ends a session that locks nothing. A refusal is no error: an operator may lack the permission for another
    /// host's node, and with ACLs Consul 1.7 objects to a session that has ended already.
    pub(in crate::store::consul) fn destroy_session(
        &mut self,
        session: &str,
        deadline: BootInstant,
    ) -> StoreResult<()> {
        let response = self.send("PUT", (&format!("session/destroy/{session}"), ""), "", deadline)?;
        if response.status == 403 || String::from_utf8_lossy(&response.body).contains("Unknown session") {
            return Ok(());
        }
        self.parse::<Value>(&response).map(drop)
    }
}
