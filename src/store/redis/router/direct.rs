//! A URL that names one server. It is used alone until it turns out to be one node of a cluster.
//!
//! A cluster of one master is left at the URL's address: the one that it announces may be unreachable from here.

use std::sync::Arc;
use std::time::Duration;

use redis::{ConnectionLike as _, Value, cmd};

use super::Router;
use super::topology::Topology;
use super::url::Deployment;
use crate::clock::BootInstant;
use crate::exit::Error;
use crate::net::cancel::Cancel;
use crate::net::servers::Server;
use crate::net::tls::TlsFiles;
use crate::store::StoreErrorKind::{Cancelled, Config, HostExhausted, Indeterminate, Refused, Unavailable};
use crate::store::redis::acl::rights::Purpose;
use crate::store::redis::client::connection::Connection;
use crate::store::redis::client::reply::{hello_field, text};
use crate::store::redis::{Redis, RedisUrl};
use crate::store::{Access, Backend, BackendUrl, Options, Reason, StoreError, StoreResult};
use crate::text::quoted;

impl BackendUrl for RedisUrl {
    fn open(&self, options: &Options, cancel: &Cancel) -> Box<dyn Backend> {
        Box::new(Router::direct(self.clone(), options.clone(), cancel.clone()))
    }

    fn servers(&self) -> Vec<Server> {
        vec![Server { endpoint: self.endpoint.clone(), is_tls: self.tls.is_some(), service: None }]
    }

    fn login(&self) -> Option<String> {
        // TLS is part of the login's identity, so that a password meant for TLS is never sent in plain text.
        Some(format!("redis {:?} {:?} {}", self.endpoint, self.user, self.tls.is_some()))
    }

    fn voter(&self) -> Option<String> {
        Some(format!("{:?}", self.endpoint).to_lowercase())
    }

    fn has_password(&self) -> bool {
        self.password.is_some()
    }

    fn tls(&self) -> Vec<TlsFiles> {
        self.tls.iter().cloned().collect()
    }

    fn tls_access(&self) -> Vec<Access> {
        self.tls.iter().map(|_| self.access.clone()).collect()
    }

    fn with_access(&self, defaults: &Access) -> Option<Arc<dyn BackendUrl>> {
        Some(Arc::new(Self { access: self.access.or(defaults), ..self.clone() }))
    }

    fn advice(&self, error: &StoreError) -> Option<&'static str> {
        match error.kind {
            HostExhausted => None,
            // A password command's error has its own advice, and the server is not at fault.
            Unavailable if error.reason == Some(Reason::PasswordCommand) => None,
            Unavailable => Some("check the server"),
            _ => Some("check that the server is up and reachable"),
        }
    }

    fn acl(&self, pattern: &str, subcommands: &[String], options: &Options) -> Result<String, Error> {
        self.acl_command("", pattern, subcommands, options)
    }

    fn removal_command(&self, key: &str, options: &Options) -> Option<String> {
        Some(format!("{} DEL {}", self.redis_cli(options), quoted(key)))
    }
}

impl Router {
    fn direct(url: RedisUrl, options: Options, cancel: Cancel) -> Self {
        let name = url.to_string();
        let topology = Topology::of_one(url.endpoint.clone());
        let mut router = Self::new(Deployment::of_node(url), options, cancel);
        router.name = name;
        router.is_direct = true;
        router.topology = topology;
        router
    }

    /// The client of the server that the URL names.
    pub(super) fn named_node(&mut self) -> &mut Redis {
        self.node(&self.deployment.data.endpoint.clone())
    }

    /// Runs `send` on the URL's server. Returns `None` if the request must be routed instead, which a redirect may have
    /// just revealed.
    pub(super) fn try_directly<T>(
        &mut self,
        deadline: BootInstant,
        send: &mut impl FnMut(&mut Redis) -> StoreResult<T>,
    ) -> Option<StoreResult<T>> {
        if !self.is_direct {
            return None;
        }
        let node = self.named_node();
        let reply = send(node);
        self.is_direct = reply.is_ok() || node.client.redirect().is_none();
        if reply.is_ok()
            && let Err(error) = self.seek_cluster(deadline)
        {
            // Report the error as indeterminate, because the request itself was executed.
            return Some(Err(if error.kind == Cancelled {
                error
            } else {
                StoreError { kind: Indeterminate, ..error }
            }));
        }
        self.is_direct.then_some(reply)
    }

    /// Switches to cluster routing if the Lua script has reported cluster mode and there are several masters. A node
    /// that has the key sends no redirect, but only its cluster can confirm that it is still a master.
    fn seek_cluster(&mut self, deadline: BootInstant) -> StoreResult<()> {
        if !self.nodes[0].facts.take_cluster_mode() || !self.confirms || self.has_sought_cluster {
            return Ok(());
        }
        if self.is_named_node_in_cluster(deadline.left())?
            && self.join_cluster(deadline.left())?.is_ok()
            && !self.is_direct
        {
            self.topology = Topology::default();
        }
        self.has_sought_cluster = true;
        Ok(())
    }

    /// Whether the server says that it is in cluster mode.
    pub(super) fn is_named_node_in_cluster(&mut self, step: Duration) -> StoreResult<bool> {
        let deadline = BootInstant::now() + step;
        match self.named_node().client.request((Purpose::List, None), deadline, is_in_cluster_mode) {
            // Some proxies refuse HELLO or INFO by disconnecting, so assume that there is no cluster.
            Err(StoreError { kind: Indeterminate, .. }) if !deadline.left().is_zero() => Ok(false),
            mode => mode,
        }
    }

    /// Asks a cluster node for the masters, and uses them from now on if there are several. The inner error says why
    /// CLUSTER SLOTS is unavailable.
    pub(super) fn join_cluster(&mut self, step: Duration) -> StoreResult<Result<(), StoreError>> {
        let slots =
            self.named_node().client.request((Purpose::FindSlots, None), BootInstant::now() + step, |connection| {
                cmd("CLUSTER").arg("SLOTS").query::<Value>(connection)
            });
        let slots = match slots {
            Err(error @ StoreError { kind: Refused | Config, .. }) => return Ok(Err(error)),
            slots => slots?,
        };
        self.is_direct = !Topology::has_several_masters(&slots);
        Ok(Ok(()))
    }
}

/// Asks whether the server is in cluster mode. Tries HELLO before INFO, because HELLO needs no permission and Envoy's
/// INFO falsely reports a cluster.
fn is_in_cluster_mode(connection: &mut Connection) -> redis::RedisResult<bool> {
    let hello = connection.req_command(cmd("HELLO").arg(2))?;
    if let Some(mode) = hello_field(&hello, "mode") {
        return Ok(mode == "cluster");
    }
    let info = connection.req_command(cmd("INFO").arg("cluster"))?;
    Ok(text(&info).is_some_and(|info| info.contains("cluster_enabled:1")))
}
