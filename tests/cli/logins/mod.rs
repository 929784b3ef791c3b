//! A login, and the trust in a certificate, go only to the server that they are for.

mod addresses;
mod leaks;
mod recorder;
mod sources;
