//! Exchanges commands and responses using `OP_MSG`, which MongoDB supports since 3.6.

use std::fmt;

use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::{
    bson::{BsonDocument, BsonValue},
    error::MongoError,
};
use crate::dial::Stream;

/// The largest message that a server sends.
const MAX_RESPONSE_BYTES: usize = 48_000_000;

/// `OP_MSG`.
const MESSAGE: i32 = 2013;

/// Bytes before the document: length, request ID, response ID, opcode, flags and section kind.
const HEAD: usize = 21;

/// A connection to a server.
pub(super) struct MongoConnection {
    stream: Stream,
    sent: i32,
}

impl fmt::Debug for MongoConnection {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Connection")
    }
}

impl MongoConnection {
    pub(super) fn new(stream: Stream) -> Self {
        Self { stream, sent: 0 }
    }

    /// Whether nothing has been sent yet.
    pub(super) fn is_new(&self) -> bool {
        self.sent == 0
    }

    /// Runs a command in a database. A caller that cancels this must close the connection.
    ///
    /// # Errors
    /// If the connection fails or the server rejects the command.
    pub(super) async fn run(
        &mut self,
        database: &str,
        command: BsonDocument,
    ) -> Result<BsonDocument, MongoError> {
        // Secondaries reject reads without a read preference.
        let preference = BsonDocument::default().with("mode", "primaryPreferred");
        let command = command
            .with("$db", database)
            .with("$readPreference", preference);
        let body = command.encode();
        self.sent = self.sent.wrapping_add(1);
        let mut request = Vec::with_capacity(HEAD + body.len());
        let length = i32::try_from(HEAD + body.len()).map_err(MongoError::RequestTooLarge)?;
        for number in [length, self.sent, 0, MESSAGE, 0] {
            request.extend(number.to_le_bytes());
        }
        request.push(0);
        request.extend(body);

        self.stream.write_all(&request).await?;
        self.stream.flush().await?;

        let mut head = [0; HEAD];
        self.stream.read_exact(&mut head).await?;
        let number = |from: usize| {
            let bytes = head[from..].first_chunk().copied().unwrap_or_default();
            i32::from_le_bytes(bytes)
        };
        let length = usize::try_from(number(0)).unwrap_or_default();
        if number(12) != MESSAGE
            || head[HEAD - 1] != 0
            || !(HEAD..=MAX_RESPONSE_BYTES).contains(&length)
        {
            return Err(MongoError::Protocol);
        }
        let mut body = vec![0; length - HEAD];
        self.stream.read_exact(&mut body).await?;
        let answer = BsonDocument::decode(&body)?;
        match answer.number(&["ok"]) {
            1.0 => Ok(answer),
            _ => Err(MongoError::Command {
                code_name: answer.text(&["codeName"]).to_owned(),
                message: answer.text(&["errmsg"]).to_owned(),
            }),
        }
    }

    /// Runs a cursor command and returns all of its documents.
    ///
    /// # Errors
    /// As [`MongoConnection::run`].
    pub(super) async fn all(
        &mut self,
        database: &str,
        command: BsonDocument,
    ) -> Result<Vec<BsonDocument>, MongoError> {
        let mut answer = self.run(database, command).await?;
        let mut all = Vec::new();
        loop {
            for batch in ["firstBatch", "nextBatch"] {
                all.extend(answer.documents(&["cursor", batch]).cloned());
            }
            let cursor = match answer.at(&["cursor", "id"]) {
                Some(BsonValue::Long(id)) if *id != 0 => *id,
                _ => return Ok(all),
            };
            // `database.collection`, where the collection name may contain dots.
            let place = answer.text(&["cursor", "ns"]);
            let collection = place
                .split_once('.')
                .map_or("", |(_, collection)| collection);
            let more = BsonDocument::default()
                .with("getMore", cursor)
                .with("collection", collection);
            answer = self.run(database, more).await?;
        }
    }
}
