//! A server's role in the deployment, which decides the URL settings that error messages suggest.

#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::store::redis) enum Peer {
    Data,
    Sentinel,
    /// A node that is asked for the masters of its cluster.
    ClusterNode,
}

impl Peer {
    /// Returns advice on how to turn TLS on or off in the URL for this kind of server.
    pub(super) fn switch_tls(self, is_wanted: bool) -> &'static str {
        match (self, is_wanted) {
            (Self::Data, true) => "write rediss:// instead of redis://",
            (Self::Data, false) => "write redis://",
            (Self::Sentinel, true) => "add ?sentinel-tls=yes",
            (Self::Sentinel, false) => "add ?sentinel-tls=no",
            (Self::ClusterNode, true) => "write rediss+cluster://",
            (Self::ClusterNode, false) => "write redis+cluster://",
        }
    }
}
