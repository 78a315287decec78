//! Serves one backup to NBD clients, read-only and without TLS.

use bytes::{Bytes, BytesMut};
use futures_util::future::LocalBoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt};
use quoin_backup::Image;
use quoin_cipher::Cipher;
use quoin_nbd::{
    BlockSizes, Errno, ExportError, ExportErrorKind, ExportInfo, ExportSummary, Handshake, Limits, Operation,
    Received, ReplyEncoder, Request, StatusExtent, Step, Transmission, status_flag,
};
use quoin_service::loopback::LoopbackUsers;
use quoin_types::BLOCK_BYTES;
use quoin_types::block::BlockState;
use std::io;
use std::ops::Range;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufWriter};
use tokio::net::{TcpListener, TcpStream};

/// Further clients wait until one leaves.
const CONNECTIONS_MAX: usize = 16;
/// A connection takes no further request while it has this many, or while its reads have this many bytes.
const REQUESTS_MAX: usize = 64;
const READ_BYTES_MAX: u64 = 16 << 20;
const HANDSHAKE_MAX: Duration = Duration::from_secs(30);
const RECEIVE_BYTES: usize = 16 << 10;

/// Serves the backup under this name and as the default export. That of an encrypted volume needs its `cipher`.
/// `on_error` learns why requests fail. Returns only if no connection can be accepted any more.
// In a box, so that this crate compiles the code. Otherwise every program that awaits it would.
pub fn serve<'a>(
    listener: TcpListener,
    users: &'a LoopbackUsers,
    image: &'a Image,
    cipher: Option<&'a Cipher>,
    name: &str,
    on_error: &'a dyn Fn(&quoin_backup::Error),
) -> LocalBoxFuture<'a, io::Error> {
    let export = ExportInfo {
        name: name.to_owned(),
        description: String::new(),
        size_bytes: image.backup().size_bytes,
        read_only: true,
        multi_conn: true,
        block_sizes: BlockSizes::default(),
        attachment: None,
    };
    Box::pin(accept(listener, Server { users, image, cipher, export, on_error }))
}

async fn accept(listener: TcpListener, server: Server<'_>) -> io::Error {
    let mut connections = FuturesUnordered::new();
    loop {
        tokio::select! {
            accepted = listener.accept(), if connections.len() < CONNECTIONS_MAX => match accepted {
                Ok((stream, _)) => connections.push(server.connection(stream)),
                Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {}
                Err(error) => return error,
            },
            // How a connection has ended matters only to its client.
            Some(_) = connections.next() => {}
        }
    }
}

struct Server<'a> {
    users: &'a LoopbackUsers,
    image: &'a Image,
    cipher: Option<&'a Cipher>,
    export: ExportInfo,
    on_error: &'a dyn Fn(&quoin_backup::Error),
}

impl Server<'_> {
    async fn connection(&self, mut stream: TcpStream) -> io::Result<()> {
        stream.set_nodelay(true)?;
        let mut input = BytesMut::new();
        match tokio::time::timeout(HANDSHAKE_MAX, self.handshake(&mut stream, &mut input)).await?? {
            Some(session) => self.transmit(session, stream, input).await,
            None => Ok(()),
        }
    }

    async fn handshake(
        &self,
        stream: &mut TcpStream,
        input: &mut BytesMut,
    ) -> io::Result<Option<Transmission>> {
        let admitted =
            self.users.admit(stream.peer_addr()?, stream.local_addr()?).await.map_err(|stranger| {
                ExportError::new(ExportErrorKind::Policy, format!("{stranger}; see --loopback-users"))
            });
        let find = |name: &str| {
            admitted.clone()?;
            if name.is_empty() || name == self.export.name {
                return Ok(self.export.clone());
            }
            Err(ExportError::new(
                ExportErrorKind::Unknown,
                format!("the only export is {}", self.export.name),
            ))
        };
        let mut handshake = Handshake::new(Limits::default());
        loop {
            match handshake.advance(input).map_err(io::Error::other)? {
                Step::NeedMore { .. } => receive(stream, input).await?,
                Step::Send(bytes) => stream.write_all(&bytes).await?,
                Step::ListExports => {
                    let only = ExportSummary { name: self.export.name.clone(), description: String::new() };
                    handshake.answer_list(admitted.clone().map(|()| std::slice::from_ref(&only)));
                }
                Step::OpenExport { name, .. } => handshake.answer_open(find(&name)),
                Step::MetaContexts { export, .. } => {
                    handshake.answer_contexts(find(&export).map(|_| &[][..]));
                }
                Step::Transmission { export, negotiated } => {
                    return Ok(Some(Transmission::new(&export, negotiated, Limits::default())));
                }
                Step::StartTls | Step::Close(_) => return Ok(None),
            }
        }
    }

    async fn transmit(
        &self,
        mut session: Transmission,
        stream: TcpStream,
        mut input: BytesMut,
    ) -> io::Result<()> {
        let (mut stream, mut requests, replies) =
            (BufWriter::new(stream), FuturesUnordered::new(), session.replies());
        let (mut read_bytes, mut is_open) = (0, true);
        loop {
            let mut needs_input = false;
            while is_open && !needs_input && requests.len() < REQUESTS_MAX && read_bytes < READ_BYTES_MAX {
                match session.next_request(&mut input).map_err(io::Error::other)? {
                    None => needs_input = true,
                    Some(Received::Disconnect) => is_open = false,
                    Some(Received::Answered(answered)) => stream.write_all(&answered.reply).await?,
                    Some(Received::Request(request)) => {
                        let bytes =
                            if let Operation::Read { len, .. } = request.operation { len.into() } else { 0 };
                        read_bytes += bytes;
                        requests.push(async move { (bytes, self.reply(request, replies).await) });
                    }
                }
            }
            stream.flush().await?;
            tokio::select! {
                received = receive(stream.get_mut(), &mut input), if needs_input => is_open = received.is_ok(),
                Some((bytes, parts)) = requests.next() => {
                    for part in parts {
                        stream.write_all(&part).await?;
                    }
                    read_bytes -= bytes;
                }
                else => return Ok(()),
            }
        }
    }

    async fn reply(&self, request: Request, replies: ReplyEncoder) -> Vec<Bytes> {
        let (cookie, mut header) = (request.cookie, BytesMut::new());
        let data = match request.operation {
            Operation::Read { offset, len, .. } => {
                let data = self.read(offset..offset + u64::from(len)).await;
                data.inspect(|_| replies.read_header(cookie, offset, len, &mut header))
            }
            Operation::BlockStatus { offset, len, one, contexts } => {
                self.status(offset..offset + len).await.map(|mut extents| {
                    extents.truncate(if one { 1 } else { usize::MAX });
                    let answers: Vec<_> =
                        contexts.iter().map(|context| (context.id, extents.clone())).collect();
                    replies.block_status(cookie, &answers, &mut header);
                    Vec::new()
                })
            }
            Operation::Flush | Operation::Cache { .. } => {
                replies.ok(cookie, &mut header);
                Ok(Vec::new())
            }
            Operation::Write { .. } | Operation::Trim { .. } | Operation::WriteZeroes { .. } => {
                replies.error(cookie, Errno::NotPermitted, "a backup is read-only", &mut header);
                Ok(Vec::new())
            }
        };
        let data = data.unwrap_or_else(|error| {
            (self.on_error)(&error);
            replies.error(cookie, Errno::Io, &error.to_string(), &mut header);
            Vec::new()
        });
        std::iter::once(header.freeze()).chain(data).collect()
    }

    async fn read(&self, range: Range<u64>) -> Result<Vec<Bytes>, quoin_backup::Error> {
        let Some(cipher) = self.cipher else { return self.image.read(range).await };
        // Only whole blocks can be decrypted.
        let start = range.start - range.start % BLOCK_BYTES;
        let stored = self.image.read(start..range.end.next_multiple_of(BLOCK_BYTES)).await?.concat();
        let mut plain = vec![0; stored.len()];
        cipher.decrypt(start, &stored, &mut plain);
        Ok(vec![Bytes::from(plain).slice((range.start - start) as usize..(range.end - start) as usize)])
    }

    async fn status(&self, range: Range<u64>) -> Result<Vec<StatusExtent>, quoin_backup::Error> {
        let mut at = range.start - range.start % BLOCK_BYTES;
        let runs = self.image.changes(None, at..range.end.next_multiple_of(BLOCK_BYTES)).await?;
        let extents = runs.into_iter().map(|run| {
            let start = at.max(range.start);
            at += u64::from(run.blocks) * BLOCK_BYTES;
            let flags = if run.state == BlockState::Data { 0 } else { status_flag::HOLE | status_flag::ZERO };
            StatusExtent { len: at.min(range.end) - start, flags }
        });
        Ok(extents.collect())
    }
}

async fn receive(stream: &mut TcpStream, input: &mut BytesMut) -> io::Result<()> {
    input.reserve(RECEIVE_BYTES);
    match stream.read_buf(input).await? {
        0 => Err(io::ErrorKind::UnexpectedEof.into()),
        _ => Ok(()),
    }
}
