//! The ACLs of the nodes that rlock creates. ZooKeeper has no ACL inheritance, so rlock copies the parent's. No I/O.
//!
//! Other digest users' entries can be copied only with the permission `a`, since the server otherwise hides them.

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

/// Returns the ACL for a persistent node on the path to a key. With a login, it also lets everyone read: a user or
/// a password that is added later could otherwise not see who holds the key.
pub(super) fn of_path(parent: &[AclEntry], identity: Identity) -> Vec<AclEntry> {
    let mut acl = inherited(parent, identity);
    acl.extend((identity == Identity::Login).then(|| anyone(READ)));
    acl
}

/// Returns the ACL for a claim's node or its container. With a login, `world` may only read, whatever `parent` allows.
pub(super) fn of_lock(parent: &[AclEntry], identity: Identity) -> Vec<AclEntry> {
    let mut acl = of_path(parent, identity);
    acl.retain(|entry| identity != Identity::Login || entry.scheme != "world" || entry.permissions == READ);
    acl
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
        assert_eq!(of_lock(&[host], Identity::Certificate), [entry(ALL - 16, "x509", "CN=a")]);
        assert_eq!(of_lock(&[], Identity::Certificate), [creator()]);
        assert_eq!(inherited(&[entry(ALL, "digest", "bob:x")], Identity::Login), [creator()]);
    }

    #[test]
    fn below_an_open_node_a_login_closes_only_its_locks() {
        assert!(of_path(&[anyone(ALL)], Identity::Login).contains(&anyone(ALL)));
        assert_eq!(of_lock(&[anyone(ALL)], Identity::Login), [creator(), anyone(READ)]);
        assert_eq!(of_lock(&[anyone(ALL)], Identity::Certificate), [anyone(ALL)]);
    }
}
