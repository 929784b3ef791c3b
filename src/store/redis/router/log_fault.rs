//! Finds a master that refuses every write because it cannot write to its disk.
//!
//! A lack of memory is no such fault: rlock's scripts run, and log, on a server that is out of memory.

use redis::cmd;

use super::Router;
use crate::clock::BootInstant;
use crate::store::redis::acl::rights::Purpose;
use crate::store::redis::client::Client;

impl Router {
    pub(super) fn disk_fault(&mut self, deadline: BootInstant) -> Option<String> {
        if self.is_direct {
            return disk_fault(&mut self.named_node().client, deadline);
        }
        self.topology.masters().iter().find_map(|master| disk_fault(&mut self.node(master).client, deadline))
    }
}

/// Asks one server. Finds nothing if the user may not call INFO.
fn disk_fault(client: &mut Client, deadline: BootInstant) -> Option<String> {
    let refuses_writes = client.request((Purpose::Diagnose, None), deadline, |connection| {
        let info: String = cmd("INFO").arg("persistence").query(connection)?;
        let has_failed = ["aof_last_write_status:err", "rdb_last_bgsave_status:err"].iter().any(|it| info.contains(it));
        // PING is refused like a write, unless `stop-writes-on-bgsave-error` is off. If denied, assume it is on.
        Ok(has_failed && cmd("PING").exec(connection).is_err())
    });
    refuses_writes.ok()?.then(|| format!("{} cannot write to its disk (MISCONF); see its log", client.name()))
}
