//! The ACLs of the nodes that rlock creates. ZooKeeper has no ACL inheritance, so rlock copies the parent's. No I/O.
//!
//! Other digest users' entries can be copied only with the permission `a`, since the server otherwise hides them.

use std::iter;

use super::client::jute::AclEntry;

const READ: i32 = 1;
const WRITE: i32 = 2;
const CREATE: i32 = 4;
const DELETE: i32 = 8;
const ALL: i32 = 31;

/// How a session is authenticated.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Identity {
    Anonymous,
    Certificate,
    Login,
}

fn anyone(permissions: i32) -> AclEntry {
    AclEntry { permissions, scheme: "world".into(), id: "anyone".into() }
}

/// Returns an entry that gives the creator all permissions. The server replaces it with the session's identities.
fn creator() -> AclEntry {
    AclEntry { permissions: ALL, scheme: "auth".into(), id: String::new() }
}

fn is_world(entry: &AclEntry) -> bool {
    entry.scheme == "world"
}

fn may_read(entry: &AclEntry) -> bool {
    entry.permissions & READ != 0
}

/// Whether the server has masked the entry's password hash, as it does for users who may not administer the node.
fn is_hidden(entry: &AclEntry) -> bool {
    entry.scheme == "digest" && entry.id.ends_with(":x")
}

/// Derives a child's ACL from the visible entries of `parent`. Whoever may create may also read, write and delete.
pub(super) fn inherited(parent: &[AclEntry], identity: Identity) -> Vec<AclEntry> {
    let mut acl: Vec<_> = parent.iter().filter(|entry| !is_hidden(entry)).cloned().collect();
    let mut has_creator = false;
    for entry in acl.iter_mut().filter(|entry| entry.permissions & CREATE != 0) {
        entry.permissions |= READ | WRITE | DELETE;
        has_creator = true;
    }
    match identity {
        Identity::Login => acl.push(creator()),
        Identity::Certificate if !has_creator => acl.push(creator()),
        Identity::Anonymous if !has_creator => acl.push(anyone(ALL)),
        _ => {}
    }
    acl
}

/// Returns the ACL for a persistent node between the chroot and a key. With a login, it also lets everyone list the
/// node: a user or a password that is added later could otherwise not see that the key is held.
pub(super) fn of_path(parent: &[AclEntry], identity: Identity) -> Vec<AclEntry> {
    let mut acl = inherited(parent, identity);
    acl.extend((identity == Identity::Login).then(|| anyone(READ)));
    acl
}

/// Returns the ACL for the container of a key's claims. With a login, `world` may only read, whatever `parent` allows.
pub(super) fn of_container(parent: &[AclEntry], identity: Identity) -> Vec<AclEntry> {
    let mut acl = of_path(parent, identity);
    acl.retain(|entry| identity != Identity::Login || !is_world(entry) || entry.permissions == READ);
    acl
}

/// Returns the ACL for a claim's node. `above` has the ACLs of the existing nodes from the chroot down to the claim,
/// each empty if this user may not read it.
///
/// A claim names its host, user and label. So if one of those nodes is closed, its readers take the place of `world`.
pub(super) fn of_claim(above: &[Vec<AclEntry>], identity: Identity) -> Vec<AclEntry> {
    let mut acl = of_container(above.last().map_or(&[], Vec::as_slice), identity);
    let Some(closed) = last_closed(above) else { return acl };

    // A session without a login may have no other right to its own node than that of `world`.
    acl.retain(|entry| !is_world(entry) || entry.permissions & CREATE != 0);
    for reader in closed.iter().filter(|entry| may_read(entry) && !is_hidden(entry)) {
        if !acl.iter().any(|entry| may_read(entry) && (&entry.scheme, &entry.id) == (&reader.scheme, &reader.id)) {
            acl.push(AclEntry { permissions: READ, ..reader.clone() });
        }
    }
    acl
}

/// Returns the last ACL that does not let everyone read. After the chroot's, which comes first, an ACL counts only if
/// it can be copied, or the users of a shared path could not see each other's claims.
fn last_closed(above: &[Vec<AclEntry>]) -> Option<&Vec<AclEntry>> {
    let (chroot, below) = above.split_first()?;
    let copied = below.iter().filter(|acl| !acl.is_empty() && !acl.iter().any(is_hidden));
    iter::once(chroot).chain(copied).rfind(|acl| !acl.iter().any(|entry| is_world(entry) && may_read(entry)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(permissions: i32, scheme: &str, id: &str) -> AclEntry {
        AclEntry { permissions, scheme: scheme.into(), id: id.into() }
    }

    #[test]
    fn no_node_is_more_open_to_writers_than_its_parent() {
        let host = entry(READ | CREATE, "x509", "CN=a");
        assert_eq!(of_claim(&[vec![host]], Identity::Certificate), [entry(ALL - 16, "x509", "CN=a")]);
        assert_eq!(of_claim(&[vec![]], Identity::Certificate), [creator()]);
        assert_eq!(inherited(&[entry(ALL, "digest", "bob:x")], Identity::Login), [creator()]);
    }

    #[test]
    fn below_an_open_node_a_login_closes_only_its_locks() {
        assert!(of_path(&[anyone(ALL)], Identity::Login).contains(&anyone(ALL)));
        assert_eq!(of_claim(&[vec![anyone(ALL)]], Identity::Login), [creator(), anyone(READ)]);
        assert_eq!(of_claim(&[vec![anyone(ALL)]], Identity::Certificate), [anyone(ALL)]);
    }

    #[test]
    fn a_claim_has_the_readers_of_the_last_closed_node() {
        let monitor = entry(READ, "ip", "10.0.0.1");
        let host = entry(ALL, "x509", "CN=a");
        let closed = vec![host.clone(), monitor.clone()];
        let path = vec![host.clone(), anyone(READ)];
        for above in [vec![closed.clone(), path.clone()], vec![vec![anyone(ALL)], closed.clone(), path]] {
            assert_eq!(of_claim(&above, Identity::Certificate), closed);
            assert_eq!(of_claim(&above, Identity::Login), [host.clone(), creator(), monitor.clone()]);
        }
    }

    #[test]
    fn a_node_that_cannot_be_copied_closes_claims_only_if_it_is_the_chroot() {
        for closed in [vec![entry(ALL - 16, "digest", "bob:x")], vec![]] {
            assert_eq!(of_claim(&[closed.clone(), vec![anyone(READ)]], Identity::Login), [creator()]);
            assert_eq!(of_claim(&[vec![anyone(ALL)], closed], Identity::Login), [creator(), anyone(READ)]);
        }
    }
}
