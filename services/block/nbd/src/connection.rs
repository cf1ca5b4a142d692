//! Runs the negotiation on one connection, up to the start of transmission.

use std::{io, sync::Arc};

use client::ErrorKind;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::{
    exports::{Export, Exports},
    listener::Stream,
    negotiation::{GREETING, Negotiation, OPTION_HEADER_BYTES, Refusal, Step, TlsState, list_reply},
    request::Agreement,
    tls::Tls,
};

/// A connection that is ready for requests.
pub(crate) struct Connection {
    pub stream: Box<dyn Stream>,
    pub export: Arc<Export>,
    pub agreement: Agreement,
}

/// Negotiates an export. `None` if the client ends the negotiation.
pub(crate) async fn negotiate(
    mut stream: Box<dyn Stream>,
    exports: &Exports,
    tls: Option<&Tls>,
) -> io::Result<Option<Connection>> {
    send(&mut stream, GREETING).await?;
    let tls_state = if tls.is_some() { TlsState::Required } else { TlsState::Unavailable };
    let mut negotiation = Negotiation::new(stream.read_u32().await?, tls_state).map_err(io::Error::other)?;
    loop {
        let mut header = [0; OPTION_HEADER_BYTES];
        stream.read_exact(&mut header).await?;
        let (option, length) = Negotiation::decode_header(&header).map_err(io::Error::other)?;
        let mut data = vec![0; length];
        stream.read_exact(&mut data).await?;
        match negotiation.handle(option, &data).map_err(io::Error::other)? {
            Step::Reply(reply) => send(&mut stream, &reply).await?,
            Step::Abort(reply) => return send(&mut stream, &reply).await.map(|()| None),
            Step::StartTls(reply) => {
                send(&mut stream, &reply).await?;
                let tls = tls.expect("the negotiation starts TLS only where it is required");
                stream = Box::new(tls.acceptor.accept(stream).await?);
            }
            Step::List => send(&mut stream, &list_reply(exports.list().await.map_err(|error| error.message))).await?,
            Step::Open(opening) => match exports.open(&opening.name).await {
                Ok(export) => {
                    let agreement = negotiation.agreement(&opening, export.image.size(), export.image.is_read_only());
                    send(&mut stream, &negotiation.accept(&opening, &agreement)).await?;
                    if opening.begins_transmission() {
                        return Ok(Some(Connection { stream, export, agreement }));
                    }
                }
                Err(error) => {
                    let refusal =
                        if error.kind == ErrorKind::Denied { Refusal::Policy } else { Refusal::UnknownExport };
                    let reply = opening.refuse(refusal, &error.message).ok_or_else(|| io::Error::other(error))?;
                    send(&mut stream, &reply).await?;
                }
            },
        }
    }
}

async fn send(stream: &mut Box<dyn Stream>, bytes: &[u8]) -> io::Result<()> {
    stream.write_all(bytes).await?;
    stream.flush().await
}
