//! The keys of `[tls]`.

use super::{Field, path, path_text};

pub(super) const FIELDS: &[Field] = &[
    text!(
        "tls.certificate",
        "a PEM file, or nothing",
        path,
        path_text,
        tls.certificate,
        "This node's certificate, followed by any intermediates. It enables TLS on both ports\n\
         and must cover the node's host names. Nodes' URLs may then have http:// or https://.\n\
         Replaced files are reloaded within seconds."
    ),
    text!(
        "tls.key",
        "a PEM file, or nothing",
        path,
        path_text,
        tls.key,
        "The private key of tls.certificate."
    ),
    text!(
        "tls.ca",
        "a PEM file, or nothing",
        path,
        path_text,
        tls.ca,
        "The CA that signs node and client certificates. gRPC then requires a client\n\
         certificate; HTTP does not. Required for TLS with more than one node. For a worker\n\
         with a token and no certificate, it names the CAs of a load balancer that ends TLS."
    ),
    switch!(
        "tls.client_certificate_optional",
        tls.client_certificate_optional,
        "Accept gRPC clients without a certificate, so that an API key is enough. Set it only\n\
         in a closed cluster: in an open one, anyone who can connect has full access."
    ),
];
