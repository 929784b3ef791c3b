//! Finds how much of a path exists, and whether this user may create the rest.

use super::client::jute::{self, AclEntry, CreateMode, NewNode, Packet, ResponseOrCode, Znode};
use super::{Zk, acl};
use crate::clock::BootInstant;
use crate::store::StoreResult;

/// The deepest node that exists on a path.
pub(super) struct Ancestor<'a> {
    /// The existing node's path, which is empty for the root.
    pub(super) path: &'a str,
    /// The ACLs from the chroot down to the node, or only the node's if the chroot is missing. An ACL is empty if this
    /// user may not read it.
    pub(super) acls: Vec<Vec<AclEntry>>,
    /// The paths still to be created below the node, ending with the full path.
    pub(super) missing: Vec<&'a str>,
}

impl Ancestor<'_> {
    /// The node's own ACL.
    pub(super) fn acl(&self) -> &[AclEntry] {
        self.acls.last().map_or(&[], Vec::as_slice)
    }
}

impl Zk {
    pub(super) fn nearest_node<'a>(&mut self, path: &'a str, deadline: BootInstant) -> StoreResult<Ancestor<'a>> {
        Ok(self.nearest_nodes(&[path], deadline)?.remove(0))
    }

    /// Finds the deepest existing node on each of `paths`, without waiting for each response.
    pub(super) fn nearest_nodes<'a>(
        &mut self,
        paths: &[&'a str],
        deadline: BootInstant,
    ) -> StoreResult<Vec<Ancestor<'a>>> {
        let steps =
            |path: &&'a str| path.match_indices('/').map(|(end, _)| &path[..end]).chain([*path]).collect::<Vec<_>>();
        let all: Vec<_> = paths.iter().map(steps).collect();
        let packets: Vec<_> =
            all.iter().flatten().map(|path| Packet::GetAcl(if path.is_empty() { "/" } else { path })).collect();
        let mut responses = self.session.call_all(&packets, deadline)?.into_iter();

        let chroot_depth = self.session.url.chroot.matches('/').count();
        let mut ancestors = Vec::new();
        for (path, mut steps) in paths.iter().zip(all) {
            let responses: Vec<_> = responses.by_ref().take(steps.len()).collect();
            let at = responses.iter().rposition(|response| !matches!(response, Err(jute::NO_NODE))).unwrap_or(0);
            let mut acls = Vec::new();
            for response in responses.into_iter().take(at + 1).skip(chroot_depth.min(at)) {
                acls.push(match response {
                    Err(jute::NO_AUTH) => Vec::new(),
                    response => self.session.found(response, path)?.unwrap_or_default().acl,
                });
            }
            let missing = steps.split_off(at + 1);
            ancestors.push(Ancestor { path: steps[at], acls, missing });
        }
        Ok(ancestors)
    }

    /// Finds out whether a node could be created below `path`, and changes nothing. See [`allowed`] for the response.
    pub(super) fn try_create(&mut self, path: &str, deadline: BootInstant) -> StoreResult<ResponseOrCode> {
        let parent = self.nearest_node(path, deadline)?;
        let path = &format!("{}/:rlock1:trial", parent.path);
        let acl = &acl::of_claim(&parent.acls, self.session.identity());
        let trial = Packet::TryCreate(NewNode { path, data: b"", acl, mode: CreateMode::Ephemeral });
        self.session.call([trial], deadline).map(|[response]| response)
    }
}

/// Turns a dry run's `BAD_VERSION` into a success: the write has passed all other checks.
pub(super) fn allowed(code: i32) -> ResponseOrCode {
    if code == jute::BAD_VERSION { Ok(Znode::default()) } else { Err(code) }
}

/// Returns the first error from creating a node's parents, ignoring races with other clients or container removal.
pub(super) fn refusal(responses: Vec<ResponseOrCode>) -> Option<i32> {
    responses.into_iter().filter_map(Result::err).find(|code| ![jute::NO_NODE, jute::NODE_EXISTS].contains(code))
}
