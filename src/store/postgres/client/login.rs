//! Logs in by SCRAM with or without channel binding, by MD5, or by a cleartext password, which
//! cloud access tokens need.

use fallible_iterator::FallibleIterator as _;
use postgres_protocol::authentication::md5_hash;
use postgres_protocol::authentication::sasl::{ChannelBinding, SCRAM_SHA_256, SCRAM_SHA_256_PLUS, ScramSha256};
use postgres_protocol::message::backend::Message;
use postgres_protocol::message::frontend;
use sha2::{Digest, Sha224, Sha256, Sha384, Sha512};

use super::connection::Connection;
use super::errors::ConnectionFailure;
use crate::secret;
use crate::store::postgres::PostgresUrl;
use crate::store::postgres::url::security::Binding;

type Hash = fn(&[u8]) -> Vec<u8>;

/// The signature OIDs that need a hash other than SHA-256: those of RSA, of ECDSA, and in the parameters of RSA-PSS.
const HASHES: [(&[u8], Hash); 9] = [
    (b"\x2a\x86\x48\x86\xf7\x0d\x01\x01\x0e", digest::<Sha224>),
    (b"\x2a\x86\x48\x86\xf7\x0d\x01\x01\x0c", digest::<Sha384>),
    (b"\x2a\x86\x48\x86\xf7\x0d\x01\x01\x0d", digest::<Sha512>),
    (b"\x2a\x86\x48\xce\x3d\x04\x03\x01", digest::<Sha224>),
    (b"\x2a\x86\x48\xce\x3d\x04\x03\x03", digest::<Sha384>),
    (b"\x2a\x86\x48\xce\x3d\x04\x03\x04", digest::<Sha512>),
    (b"\x60\x86\x48\x01\x65\x03\x04\x02\x02", digest::<Sha384>),
    (b"\x60\x86\x48\x01\x65\x03\x04\x02\x03", digest::<Sha512>),
    (b"\x60\x86\x48\x01\x65\x03\x04\x02\x04", digest::<Sha224>),
];
/// How many leading bytes of a certificate to search for its signature OID, which follows the serial number.
const SIGNATURE_WITHIN: usize = 80;

pub(super) fn log_in(
    connection: &mut Connection,
    url: &PostgresUrl,
    password: Option<&str>,
) -> Result<(), ConnectionFailure> {
    password.inspect(|password| secret::remember(password));
    connection.password = password.map(Into::into);
    connection.send(|message| frontend::startup_message(url.startup_parameters(), message))?;
    let request = next(connection)?;
    let certificate = if url.security.binding == Binding::Disable { None } else { connection.stream.certificate() };
    let (method, binds) = match &request {
        Message::AuthenticationOk => ("none", false),
        Message::AuthenticationCleartextPassword => ("password", false),
        Message::AuthenticationMd5Password(_) => ("md5", false),
        Message::AuthenticationSasl(body) if body.mechanisms().any(|name| Ok(name == SCRAM_SHA_256))? => {
            ("scram-sha-256", certificate.is_some() && body.mechanisms().any(|name| Ok(name == SCRAM_SHA_256_PLUS))?)
        }
        _ => {
            let why = "wants a login that rlock lacks, such as GSSAPI or OAuth; allow scram-sha-256 in pg_hba.conf";
            return Err(ConnectionFailure::Unfit(why.into()));
        }
    };
    url.security.check_login(method, binds).map_err(ConnectionFailure::Unfit)?;
    let password = password.map(str::as_bytes).ok_or(ConnectionFailure::NoPassword);
    match request {
        Message::AuthenticationCleartextPassword => send_password(connection, password?)?,
        Message::AuthenticationMd5Password(body) => {
            send_password(connection, md5_hash(url.user.as_bytes(), password?, body.salt()).as_bytes())?;
        }
        Message::AuthenticationSasl(_) => {
            let (mechanism, binding) = match certificate {
                Some(certificate) if binds => {
                    (SCRAM_SHA_256_PLUS, ChannelBinding::tls_server_end_point(hash(&certificate)))
                }
                Some(_) => (SCRAM_SHA_256, ChannelBinding::unrequested()),
                None => (SCRAM_SHA_256, ChannelBinding::unsupported()),
            };
            prove(connection, mechanism, ScramSha256::new(password?, binding))?;
        }
        _ => {}
    }
    loop {
        match next(connection)? {
            Message::BackendKeyData(body) => {
                connection.pid = Some(body.process_id());
                connection.secret = body.secret_key();
            }
            Message::ReadyForQuery(_) => return Ok(()),
            _ => {}
        }
    }
}

fn next(connection: &mut Connection) -> Result<Message, ConnectionFailure> {
    loop {
        match connection.receive()? {
            Message::ErrorResponse(body) => return Err(ConnectionFailure::Server(connection.error_in(body.fields())?)),
            Message::NoticeResponse(_) => {}
            message => return Ok(message),
        }
    }
}

fn send_password(connection: &mut Connection, password: &[u8]) -> Result<(), ConnectionFailure> {
    Ok(connection.send(|message| frontend::password_message(password, message))?)
}

/// Runs the SCRAM exchange, in which both sides prove that they know the password. Fails if the server does not.
fn prove(connection: &mut Connection, mechanism: &str, mut scram: ScramSha256) -> Result<(), ConnectionFailure> {
    let unproven =
        || ConnectionFailure::Unfit("has not proven that it knows the password; check who answers there".into());
    connection.send(|message| frontend::sasl_initial_response(mechanism, scram.message(), message))?;
    let Message::AuthenticationSaslContinue(challenge) = next(connection)? else { return Err(unproven()) };
    scram.update(challenge.data())?;
    connection.send(|message| frontend::sasl_response(scram.message(), message))?;
    let Message::AuthenticationSaslFinal(proof) = next(connection)? else { return Err(unproven()) };
    scram.finish(proof.data()).map_err(|_| unproven())
}

/// Hashes a certificate for channel binding, with the hash function of its signature (RFC 5929).
fn hash(certificate: &[u8]) -> Vec<u8> {
    let names = |id: &[u8]| certificate.windows(id.len()).take(SIGNATURE_WITHIN).any(|bytes| bytes == id);
    HASHES.iter().find(|(id, _)| names(id)).map_or_else(|| digest::<Sha256>(certificate), |(_, hash)| hash(certificate))
}

fn digest<D: Digest>(bytes: &[u8]) -> Vec<u8> {
    D::digest(bytes).to_vec()
}
