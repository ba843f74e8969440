//! Decodes an object in pieces, so that its size is not limited by memory.
//!
//! Decompressors and parsers read synchronously, so they run on a blocking thread. That thread
//! requests each chunk from the [`PieceReader`], and pauses while a piece is forwarded. It ends when
//! the reader is dropped.
//!
//! A *unit* is a log record of an encoding, or a resource of an OTLP request. Pieces end between units.

use std::{
    io::{self, Read},
    mem,
    sync::Arc,
};

use bytes::{Buf, Bytes};
use engine::{
    batch::{MemoryBudget, MemoryReservation, OtlpPayload},
    task::run_blocking,
};
use futures::{FutureExt, TryStreamExt, future::BoxFuture};
use otelcol_shared::{handler::RecordSink, log_request::LogRequestBuilder};
use protos::{Budget, Signal, otlp::logs::v1::LogRecord};
use tokio::{
    runtime::Handle,
    sync::{mpsc, oneshot},
    task::JoinError,
};

use super::{
    download::{BodyChunks, DownloadError, permanent},
    format::ObjectFormat,
};

/// A piece ends once decoding it has taken this much memory.
const PIECE_BYTES: usize = 4 << 20;

/// The reservation grows in these steps, so that most records take no lock.
const RESERVATION_STEP: u64 = 64 << 10;

/// Consecutive units of an object.
pub(super) struct ObjectPiece {
    /// `None` if the units have no items.
    pub(super) payload: Option<OtlpPayload>,
    pub(super) reservation: Arc<MemoryReservation>,
    /// The number of units up to the end of this piece, or `None` if it ends the object.
    pub(super) end: Option<u64>,
}

/// What the decoding thread waits for.
enum DecoderRequest {
    /// The next chunk of the body, or `None` at its end.
    Chunk(oneshot::Sender<Option<Bytes>>),
    /// That a piece has been forwarded.
    Forward(ObjectPiece, oneshot::Sender<()>),
}

/// Returns the pieces of one object.
pub(super) struct PieceReader {
    chunks: BodyChunks,
    requests: mpsc::UnboundedReceiver<DecoderRequest>,
    decoder: BoxFuture<'static, Result<io::Result<ObjectPiece>, JoinError>>,
    resume: Option<oneshot::Sender<()>>,
}

impl PieceReader {
    /// Skips the first `forwarded` units. Without `may_split`, the rest is one piece.
    pub(super) fn new(
        chunks: BodyChunks,
        format: ObjectFormat,
        forwarded: u64,
        may_split: bool,
        budget: &MemoryBudget,
    ) -> Self {
        let (sender, requests) = mpsc::unbounded_channel();
        let body = BlockingBody {
            requests: sender.clone(),
            chunk: Some(Bytes::new()),
        };
        let mut pieces = PieceBuilder {
            signal: format.signal,
            requests: sender,
            budget: budget.clone(),
            reservation: budget.empty_reservation(None),
            used: 0,
            units: 0,
            forwarded,
            may_split,
            records: None,
            request: Vec::new(),
        };
        let decoder = run_blocking(move || {
            format.decode(body, &mut pieces)?;
            pieces.take_piece(None)
        });
        Self {
            chunks,
            requests,
            decoder: decoder.boxed(),
            resume: None,
        }
    }

    /// Must not be called after an error or the last piece.
    pub(super) async fn next_piece(&mut self) -> Result<ObjectPiece, DownloadError> {
        if let Some(resume) = self.resume.take() {
            let _ = resume.send(());
        }
        loop {
            let request = tokio::select! {
                Some(request) = self.requests.recv() => request,
                result = &mut self.decoder => return result.map_err(permanent)?.map_err(permanent),
            };
            match request {
                DecoderRequest::Chunk(response) => {
                    let _ = response.send(self.chunks.try_next().await?);
                }
                DecoderRequest::Forward(piece, resume) => {
                    self.resume = Some(resume);
                    return Ok(piece);
                }
            }
        }
    }
}

fn stopped() -> io::Error {
    io::Error::other("the replay has stopped")
}

/// Sends a request to the reader, and blocks until it responds.
fn call<T>(
    requests: &mpsc::UnboundedSender<DecoderRequest>,
    request: impl FnOnce(oneshot::Sender<T>) -> DecoderRequest,
) -> io::Result<T> {
    let (sender, response) = oneshot::channel();
    requests.send(request(sender)).map_err(|_| stopped())?;
    response.blocking_recv().map_err(|_| stopped())
}

/// The body of the object, for the decoding thread.
struct BlockingBody {
    requests: mpsc::UnboundedSender<DecoderRequest>,
    /// `None` at the end.
    chunk: Option<Bytes>,
}

impl Read for BlockingBody {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.chunk.as_ref().is_some_and(Bytes::is_empty) {
            self.chunk = call(&self.requests, DecoderRequest::Chunk)?;
        }
        match &mut self.chunk {
            Some(chunk) => chunk.reader().read(buffer),
            None => Ok(0),
        }
    }
}

/// Collects units into pieces, on the decoding thread.
pub(super) struct PieceBuilder {
    signal: Signal,
    requests: mpsc::UnboundedSender<DecoderRequest>,
    budget: MemoryBudget,
    reservation: MemoryReservation,
    /// The memory that decoding the current piece has taken.
    used: usize,
    units: u64,
    /// The number of units that an earlier attempt has forwarded.
    forwarded: u64,
    may_split: bool,
    /// The current piece of an encoding.
    records: Option<LogRequestBuilder>,
    /// The current piece of an OTLP request.
    request: Vec<u8>,
}

impl PieceBuilder {
    /// The most memory that one piece can take. More would never be free on a busy node.
    pub(super) fn bytes_max(&self) -> u64 {
        self.budget.request_max() / 4 * 3
    }

    /// Adds an encoded request as one unit. The caller has reserved its memory.
    pub(super) fn push_request(&mut self, request: Vec<u8>) -> io::Result<()> {
        if self.units >= self.forwarded {
            if self.request.is_empty() {
                self.request = request;
            } else {
                self.request.extend(request);
            }
        }
        self.end_unit()
    }

    fn end_unit(&mut self) -> io::Result<()> {
        self.units += 1;
        if self.used < PIECE_BYTES || !self.may_split {
            return Ok(());
        }
        let piece = self.take_piece(Some(self.units))?;
        if piece.payload.is_none() {
            return Ok(());
        }
        call(&self.requests, |resume| {
            DecoderRequest::Forward(piece, resume)
        })
    }

    fn take_piece(&mut self, end: Option<u64>) -> io::Result<ObjectPiece> {
        let body = match self.records.take() {
            Some(records) => records.finish(),
            None => mem::take(&mut self.request),
        };
        let limits = Budget::for_bodies(body.len() as u64);
        let counts = protos::check(self.signal, &body, &limits);
        let items = counts
            .map_err(|error| io::Error::other(error.to_string()))?
            .items;

        self.used = 0;
        let mut reservation =
            mem::replace(&mut self.reservation, self.budget.empty_reservation(None));
        reservation.shrink_to(body.capacity() as u64);
        Ok(ObjectPiece {
            payload: (items > 0).then(|| OtlpPayload::plain(self.signal, items, body.into())),
            reservation: Arc::new(reservation),
            end,
        })
    }
}

impl RecordSink for PieceBuilder {
    fn reserve(&mut self, bytes: usize) -> io::Result<()> {
        self.used = self.used.saturating_add(bytes);
        let used = self.used as u64;
        if used <= self.reservation.bytes() {
            return Ok(());
        }
        let bytes_max = self.bytes_max();
        if used > bytes_max {
            return Err(io::Error::other(format!(
                "a record or resource needs more than {bytes_max} bytes of memory; {}",
                MemoryBudget::RAISE_REQUEST_MAX
            )));
        }

        Handle::current().block_on(async {
            tokio::select! {
                () = self.reservation.grow_to(used + RESERVATION_STEP) => Ok(()),
                () = self.requests.closed() => Err(stopped()),
            }
        })
    }

    fn push(&mut self, record: &LogRecord) -> io::Result<()> {
        if self.units >= self.forwarded {
            let bytes = self.records.get_or_insert_default().push(record);
            self.reserve(bytes)?;
        }
        self.end_unit()
    }
}
