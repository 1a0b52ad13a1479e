//! A pool of gRPC channels to other nodes.
//!
//! Owns the cache in front of the port `Dial`, which makes a new line at each call. It must not
//! know what is said over them.

use atelier_ports::{Dial, DialError, Line, Purpose};
use atelier_proto::client::v1::atelier_client::AtelierClient;
use atelier_proto::client::v1::auth_client::AuthClient;
use atelier_proto::peer::v1::credentials_client::CredentialsClient;
use atelier_proto::peer::v1::files_client::FilesClient;
use atelier_proto::peer::v1::inventory_client::InventoryClient;
use atelier_proto::peer::v1::peer_client::PeerClient;
use atelier_proto::peer::v1::relay_client::RelayClient;
use atelier_state::limits::NODES_MAX;
use http_body_util::BodyExt;
use hyper::Response;
use hyper::body::{Bytes, Frame};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use tonic::body::Body;
use tower::ServiceExt;

/// The largest message between nodes, in bytes: a checkpoint with 12 MiB of latents.
pub const MESSAGE_BYTES_MAX: usize = (12 * 1024 + 64) * 1024;

/// Lines that are kept: four purposes a node. Filled by addresses that came and went; at the brim
/// all are dropped and made anew as they are asked for.
const LINES_MAX: usize = 4 * NODES_MAX;

/// Relays on one connection. Each stalled stream can hold an eighth of the connection's window.
const RELAYS_PER_LINE: usize = 4;

/// A relay's place on a connection, until it is dropped.
pub struct RelayPermit(#[expect(dead_code, reason = "the references are counted")] Arc<()>);

/// The connections of one peer. A line connects again by itself.
pub struct Lines {
    dial: Arc<dyn Dial>,
    lines: Mutex<BTreeMap<(String, Purpose), Line>>,
    relay_lines: Mutex<Vec<(String, Line, Arc<()>)>>,
}

impl Lines {
    /// Makes connections through this port, at the first call to each peer.
    pub fn new(dial: Arc<dyn Dial>) -> Lines {
        Lines { dial, lines: Mutex::new(BTreeMap::new()), relay_lines: Mutex::default() }
    }

    /// Returns a client of the peer at an address. Call it on the runtime that will use the client.
    ///
    /// # Errors
    /// When the address cannot be one.
    pub fn peer(&self, address: &str, purpose: Purpose) -> Result<PeerClient<Line>, DialError> {
        let line = self.line(address, purpose)?;
        Ok(PeerClient::new(line).max_decoding_message_size(MESSAGE_BYTES_MAX))
    }

    /// The same for what a peer answers to clients: both services are on one port.
    ///
    /// # Errors
    /// When the address cannot be one.
    pub fn front(&self, address: &str) -> Result<AtelierClient<Line>, DialError> {
        Ok(AtelierClient::new(self.line(address, Purpose::Control)?))
    }

    /// Returns a client for a peer's model files, on a connection that carries nothing else.
    ///
    /// # Errors
    /// The address is invalid.
    pub fn files(&self, address: &str) -> Result<FilesClient<Line>, DialError> {
        let line = self.line(address, Purpose::Model)?;
        Ok(FilesClient::new(line).max_decoding_message_size(MESSAGE_BYTES_MAX))
    }

    /// As [`Lines::files`], and adds the bytes of each response to `received` as they arrive.
    ///
    /// # Errors
    /// The address is invalid.
    pub fn metered_files(
        &self,
        address: &str,
        received: Arc<AtomicUsize>,
    ) -> Result<FilesClient<Line>, DialError> {
        let count = move |frame: Frame<Bytes>| {
            received.fetch_add(frame.data_ref().map_or(0, Bytes::len), Ordering::Relaxed);
            frame
        };
        let meter =
            move |response: Response<Body>| response.map(|body| Body::new(body.map_frame(count)));

        let line = Line::new(self.line(address, Purpose::Model)?.map_response(meter));
        Ok(FilesClient::new(line).max_decoding_message_size(MESSAGE_BYTES_MAX))
    }

    /// Returns a client that asks a peer about its cluster token and its anonymous callers.
    ///
    /// # Errors
    /// The address is invalid.
    pub fn credentials(&self, address: &str) -> Result<CredentialsClient<Line>, DialError> {
        Ok(CredentialsClient::new(self.line(address, Purpose::Control)?))
    }

    /// Returns a client that asks a peer which artifacts it has. It does not wait behind transfers.
    ///
    /// # Errors
    /// The address is invalid.
    pub fn inventory(&self, address: &str) -> Result<InventoryClient<Line>, DialError> {
        Ok(InventoryClient::new(self.line(address, Purpose::Control)?))
    }

    /// Returns a client that asks a peer about its access policy.
    ///
    /// # Errors
    /// The address is invalid.
    pub fn auth(&self, address: &str) -> Result<AuthClient<Line>, DialError> {
        Ok(AuthClient::new(self.line(address, Purpose::Control)?))
    }

    /// Returns a client for a peer's relays, on a connection that carries nothing else.
    ///
    /// # Errors
    /// The address is invalid.
    pub fn relay(&self, address: &str) -> Result<RelayClient<Line>, DialError> {
        Ok(RelayClient::new(self.line(address, Purpose::Relay)?))
    }

    /// As [`Lines::relay`], for one relay. Its connection carries so few others that they cannot
    /// block it, provided that each keeps its permit while it runs.
    ///
    /// # Errors
    /// The address is invalid.
    pub fn reserve_relay(
        &self,
        address: &str,
    ) -> Result<(RelayClient<Line>, RelayPermit), DialError> {
        let mut lines = self.relay_lines.lock().unwrap_or_else(PoisonError::into_inner);
        if lines.len() >= LINES_MAX {
            lines.clear();
        }
        // The list holds one reference itself.
        let free = lines.iter().position(|(to, _, permits)| {
            to == address && Arc::strong_count(permits) <= RELAYS_PER_LINE
        });
        if free.is_none() {
            let line = self.dial.line(address, Purpose::Relay)?;
            lines.push((address.to_owned(), line, Arc::default()));
        }
        let (_, line, permits) = &lines[free.unwrap_or(lines.len() - 1)];
        Ok((RelayClient::new(line.clone()), RelayPermit(permits.clone())))
    }

    fn line(&self, address: &str, purpose: Purpose) -> Result<Line, DialError> {
        let mut lines = self.lines.lock().unwrap_or_else(PoisonError::into_inner);
        let key = (address.to_owned(), purpose);
        if let Some(line) = lines.get(&key) {
            return Ok(line.clone());
        }
        let line = self.dial.line(address, purpose)?;
        if lines.len() >= LINES_MAX {
            lines.clear();
        }
        lines.insert(key, line.clone());
        Ok(line)
    }
}
