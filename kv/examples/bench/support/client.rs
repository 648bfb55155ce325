//! A minimal blocking RESP client.

use std::{
    io::{BufRead as _, BufReader, Read as _, Write as _},
    net::TcpStream,
};

use super::{Result, TIMEOUT};

/// A connection to a local server.
pub struct Client(BufReader<TcpStream>);

impl Client {
    pub fn connect(port: u16) -> Result<Self> {
        let stream = TcpStream::connect(("127.0.0.1", port))?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        stream.set_write_timeout(Some(TIMEOUT))?;
        Ok(Self(BufReader::new(stream)))
    }

    /// Sends commands in one write.
    pub fn send(&mut self, commands: &[Vec<String>]) -> Result<()> {
        let mut out = Vec::new();
        for args in commands {
            kv::resp::codec::reply::command(&mut out, args);
        }
        Ok(self.0.get_mut().write_all(&out)?)
    }

    /// Reads the next reply, and returns its RESP type marker and its text. A null has the marker `_`.
    pub fn read_reply(&mut self) -> Result<(char, String)> {
        let mut line = String::new();
        if self.0.read_line(&mut line)? == 0 {
            return Err("the server closed the connection".into());
        }

        let kind = line.chars().next().unwrap_or(' ');
        let rest = line[1..].trim_end().to_string();
        match (kind, rest.parse::<i64>()) {
            ('$', Ok(length)) if length >= 0 => {
                let mut bytes = vec![0; usize::try_from(length)? + 2];
                self.0.read_exact(&mut bytes)?;
                bytes.truncate(bytes.len() - 2);
                Ok((kind, String::from_utf8(bytes)?))
            }
            ('$', Ok(_)) => Ok(('_', String::new())),
            _ => Ok((kind, rest)),
        }
    }

    /// Sends a command and returns its reply, which may be an error reply.
    pub fn request(&mut self, args: &[&str]) -> Result<(char, String)> {
        self.send(&[args.iter().map(ToString::to_string).collect()])?;
        self.read_reply()
    }

    /// Sends a command and returns the text of its reply. Fails on an error reply.
    pub fn call(&mut self, args: &[&str]) -> Result<String> {
        match self.request(args)? {
            ('-', error) => Err(error.into()),
            (_, text) => Ok(text),
        }
    }

    /// Pipelines commands in batches of `depth`. Fails on the first error reply.
    pub fn pipeline(
        &mut self,
        depth: usize,
        mut commands: impl Iterator<Item = Vec<String>>,
    ) -> Result<()> {
        loop {
            let batch: Vec<_> = commands.by_ref().take(depth).collect();
            if batch.is_empty() {
                return Ok(());
            }

            self.send(&batch)?;
            for _ in &batch {
                if let ('-', error) = self.read_reply()? {
                    return Err(error.into());
                }
            }
        }
    }

    /// Returns the node's view of the ring.
    pub fn ring(&mut self) -> Result<serde_json::Value> {
        Ok(serde_json::from_str(&self.call(&["RING"])?)?)
    }
}
