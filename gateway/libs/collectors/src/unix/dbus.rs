//! Calls methods and reads properties of a service on the system D-Bus.

use serde::de::DeserializeOwned;
use zbus::{Connection, OwnedVariant, Type};

use super::CollectError;

/// A connection to one service on the bus.
pub(super) struct BusClient {
    connection: Connection,
    service: &'static str,
}

impl BusClient {
    /// Connects to `DBUS_SYSTEM_BUS_ADDRESS`, or to the default socket of the system bus.
    pub(super) async fn system(service: &'static str) -> Result<Self, CollectError> {
        let connection = Connection::system()
            .await
            .map_err(|error| CollectError::at("failed to connect to the system D-Bus", &error))?;
        Ok(Self {
            connection,
            service,
        })
    }

    /// Calls a method that has no arguments.
    pub(super) async fn call<T: DeserializeOwned + Type>(
        &self,
        path: &str,
        interface: &str,
        method: &str,
    ) -> Result<T, CollectError> {
        let reply = self
            .connection
            .call_method(Some(self.service), path, Some(interface), method, &())
            .await;
        reply
            .and_then(|reply| reply.body().deserialize())
            .map_err(|error| CollectError::at(format_args!("{interface}.{method}"), &error))
    }

    /// Reads a property. Returns `None` if the object is gone, or if this version of the service
    /// lacks the property.
    pub(super) async fn property<T: TryFrom<OwnedVariant>>(
        &self,
        path: &str,
        interface: &str,
        name: &str,
    ) -> Result<Option<T>, CollectError> {
        let properties = Some("org.freedesktop.DBus.Properties");
        let reply = self
            .connection
            .call_method(
                Some(self.service),
                path,
                properties,
                "Get",
                &(interface, name),
            )
            .await;
        match reply.and_then(|reply| reply.body().deserialize::<OwnedVariant>()) {
            Ok(value) => Ok(T::try_from(value).ok()),
            Err(zbus::Error::MethodError(..)) => Ok(None),
            Err(error) => Err(CollectError::at(format_args!("{interface}.{name}"), &error)),
        }
    }
}

#[cfg(test)]
pub(super) mod testing {
    use std::{
        io::{self, BufRead, BufReader, Read, Write},
        os::unix::net::UnixStream,
    };

    use zbus::{Message, ObjectPath, Variant, connection::Builder, message};

    use super::*;

    /// Builds the reply to a method other than `Hello` and `Get`.
    type Methods = fn(&str, message::Builder<'_>) -> zbus::Result<Message>;

    /// Looks up a property by object path, last part of the interface name, and property name.
    type Properties = fn((&str, &str, &str)) -> Option<Variant<'static>>;

    pub(in crate::unix) fn path(path: &'static str) -> ObjectPath<'static> {
        path.try_into().unwrap()
    }

    /// Connects to a mock bus.
    pub(in crate::unix) async fn mock(methods: Methods, properties: Properties) -> BusClient {
        let (client, server) = UnixStream::pair().unwrap();
        std::thread::spawn(move || serve_bus(&server, methods, properties));
        BusClient {
            connection: Builder::unix_stream(client).build().await.unwrap(),
            service: "org.example.Mock",
        }
    }

    fn serve_bus(
        mut stream: &UnixStream,
        methods: Methods,
        properties: Properties,
    ) -> io::Result<()> {
        let mut reader = BufReader::new(stream);
        for line in reader.by_ref().lines() {
            match line?.trim_start_matches('\0') {
                "BEGIN" => break,
                "NEGOTIATE_UNIX_FD" => stream.write_all(b"AGREE_UNIX_FD\r\n")?,
                "AUTH EXTERNAL" => stream.write_all(b"DATA\r\n")?,
                _ => write!(stream, "OK {}\r\n", "1".repeat(32))?,
            }
        }
        loop {
            let mut bytes = vec![0; 16];
            reader.read_exact(&mut bytes)?;
            let length = |at: usize| u32::from_ne_bytes(bytes[at..at + 4].try_into().unwrap());
            let body = length(4);
            let fields = length(12).next_multiple_of(8);
            reader
                .by_ref()
                .take((body + fields).into())
                .read_to_end(&mut bytes)?;

            let call = Message::from_parts(bytes, &mut Vec::new()).unwrap();
            let header = call.header();
            let reply = Message::method_return(&header);
            let reply = match header.member().unwrap().as_str() {
                "Hello" => reply.build(&":1.2"),
                "Get" => {
                    let (interface, name): (String, String) = call.body().deserialize().unwrap();
                    let interface = interface.rsplit('.').next().unwrap();
                    match properties((header.path().unwrap().as_str(), interface, &name)) {
                        Some(value) => reply.build(&value),
                        None => Message::error(&header, "org.example.Unknown").build(&()),
                    }
                }
                method => methods(method, reply),
            };

            stream.write_all(reply.unwrap().data())?;
        }
    }
}
